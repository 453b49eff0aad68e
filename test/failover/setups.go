//go:build linux

package main

// setup is a way to configure Patroni and relay's slot.
type setup struct {
	name          string
	before, after string // dynamic configuration, applied before and after relay setup
	copies        bool   // the standby keeps a copy of the slot
	failoverSlots bool
	strict        bool // each round begins with the loss of the synchronous standby
}

func (s setup) String() string { return s.name }

var clusters = []setup{
	{name: "defaults"},
	{name: "ignored", before: ignoreSlot},
	{name: "permanent", before: ignoreSlot, after: permanentSlot, copies: true},
	{name: "failover-slots", before: syncSlots, copies: true, failoverSlots: true},
	{name: "strict", before: ignoreSlot + strictMode, strict: true},
}

// The recipes of docs/high-availability.md.
const (
	ignoreSlot = `ignore_slots:
  - name: outbox_relay
`
	permanentSlot = `slots:
  outbox_relay: {type: logical, database: shop, plugin: pgoutput}
`
	syncSlots = `postgresql:
  parameters: {sync_replication_slots: "on", hot_standby_feedback: "on"}
`
	strictMode = `synchronous_mode: true
synchronous_mode_strict: true
`
	dropStaleSlot = `#!/bin/sh
psql -d shop -c "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
  WHERE slot_name = 'outbox_relay' AND NOT synced AND pg_is_in_recovery()"
`
)
