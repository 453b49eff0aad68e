package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/relay/relay/internal/sandbox"
)

// disasters lists what --crash can do beside killing a relay. A disaster takes the slot, so no new relay can continue by
// itself.
func disasters() []step {
	return []step{
		{name: "slot-lost", title: "a replication slot that is lost", strike: (*demo).loseSlot},
		{name: "restored", title: "a database that is restored from a backup", strike: (*demo).restore},
	}
}

// survive is the plot of a disaster: the last lines of a relay name a command, and the demo runs that command.
func (d *demo) survive(ctx context.Context, r *relay, before int) error {
	// PostgreSQL notes the time of a commit a moment before the commit. With one writer these times have the order of the
	// commits, so the demo can expect that order from the repair.
	d.orders.writers = 1
	d.story.chapter("The disaster")
	if err := d.settle(ctx); err != nil {
		return err
	}
	stopped, err := d.step.strike(d, ctx, r, before)
	if err != nil {
		return err
	}
	command, err := d.advice(ctx, stopped)
	if err != nil {
		return err
	}
	d.story.chapter("The repair")
	written := d.startWriting(ctx, d.opts.events-len(d.world.gone)-d.orders.count())
	d.story.say("The shop stays open: the order service writes more orders during the repair.")
	if err := d.obey(ctx, command); err != nil {
		return err
	}
	d.story.chapter("The next relay")
	if _, err := d.startRelay(ctx); err != nil {
		return err
	}
	d.story.say("relay %d holds the new slot", len(d.relays))
	if err := d.written(ctx, written); err != nil {
		return err
	}
	return d.settle(ctx)
}

// Sizes for loseSlot. PostgreSQL removes WAL in files of 16 MB.
const (
	keptWAL    = "16MB"
	importRows = 48_000 // of 1 KB each
)

// loseSlot has PostgreSQL give up the slot after n orders that no relay has delivered. It returns a relay that ends for that reason.
func (d *demo) loseSlot(ctx context.Context, r *relay, n int) (*relay, error) {
	if err := d.crash(ctx, r); err != nil {
		return nil, err
	}
	d.story.say("%s", d.story.paint(red, "relay 1 was killed (SIGKILL), and nobody started another relay"))
	if err := d.write(ctx, n); err != nil {
		return nil, err
	}
	w := d.world
	if _, err := w.endRecord(ctx); err != nil {
		return nil, err
	}
	_, err := w.admin.Exec(ctx, "CREATE TABLE prices AS SELECT n, repeat('x', 1000) AS text FROM generate_series(1, $1::int) AS n", importRows)
	if err != nil {
		return nil, fmt.Errorf("import prices: %w", err)
	}
	d.story.say("The order service wrote %s, and an import wrote %d MB into another table.", things(n, "more order"), importRows/1000)
	if err := w.pg.Set(ctx, "max_slot_wal_keep_size", keptWAL); err != nil {
		return nil, err
	}
	err = sandbox.Until(ctx, reachLimit, "PostgreSQL gives up the slot", func() (lost bool, err error) {
		if _, err := w.admin.Exec(ctx, "CHECKPOINT"); err != nil {
			return false, err
		}
		err = w.admin.QueryRow(ctx, "SELECT wal_status = 'lost' FROM pg_replication_slots WHERE slot_name = $1", slotName).Scan(&lost)
		return lost, err
	})
	if err != nil {
		return nil, err
	}
	d.story.say("%s", d.story.paint(red, "PostgreSQL gave up the slot: it was allowed to keep 16 MB of WAL for a slot (max_slot_wal_keep_size)"))
	d.story.more("%s now in the outbox table only: no slot will deliver them.", things(n, "event")+are(n))
	if err := w.pg.Set(ctx, "max_slot_wal_keep_size", ""); err != nil { // a long demo needs more
		return nil, err
	}
	if err := w.beginRecord(ctx); err != nil {
		return nil, err
	}
	return d.launch(ctx, true)
}

// restore has PostgreSQL restored from a backup, which takes back n orders. It returns the relay, which ends for that reason.
func (d *demo) restore(ctx context.Context, r *relay, n int) (*relay, error) {
	w := d.world
	if err := d.recorded(ctx); err != nil {
		return nil, err
	}
	saved, err := w.endRecord(ctx)
	if err == nil {
		err = errors.Join(w.pg.Backup(ctx), w.connect(ctx), w.beginRecord(ctx))
	}
	if err != nil {
		return nil, err
	}
	d.story.say("PostgreSQL was backed up, with %s. The backup has no replication slots: pg_basebackup leaves them out, too.", things(saved, "order"))
	before := d.orders.mark()
	if err := d.write(ctx, n); err != nil {
		return nil, err
	}
	if err := d.settle(ctx); err != nil {
		return nil, err
	}
	d.story.say("The order service wrote %s. The events are delivered, and the orders are shipped.", things(n, "more order"))

	all, err := w.endRecord(ctx)
	if err != nil {
		return nil, err
	}
	w.gone, w.recorded = w.recorded[saved:all], w.recorded[:saved]
	r.expected.Store(true)
	if err := errors.Join(w.pg.Restore(ctx), w.connect(ctx), w.beginRecord(ctx)); err != nil {
		return nil, err
	}
	d.orders.takeBack(before)
	d.story.say("%s", d.story.paint(red, "PostgreSQL lost its disk and was restored from the backup"))
	d.story.more("%s gone from the database, with their events and shipments. The stream still has these events.", things(n, "order")+are(n))
	if err := d.write(ctx, n/2); err != nil {
		return nil, err
	}
	d.story.say("The shop opened again. The order service wrote %s, and no slot delivers them.", things(n/2, "order"))
	return r, nil
}

// advice waits for the end of a relay that cannot continue. It shows the last lines of the relay and returns the command
// that they name.
func (d *demo) advice(ctx context.Context, r *relay) (command string, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, sandbox.Stretch(reachLimit), fmt.Errorf("not within %v", reachLimit))
	defer cancel()
	code, err := r.Wait(ctx)
	if err != nil {
		return "", err
	}
	d.story.say("relay %d ended by itself, with exit code %d. Its last lines:", len(d.relays), code)
	text := "\n" + r.Tail()
	for line := range strings.Lines(text[strings.LastIndex(text, "\nrelay: ")+1:]) {
		d.story.more("%s", strings.TrimRight(line, "\n"))
		if after, found := strings.CutPrefix(strings.TrimSpace(line), "try: "); found && command == "" {
			command = after
		}
	}
	if command == "" {
		return "", errors.New("relay names no command that helps")
	}
	return command, nil
}

// obey runs the command that a relay has printed, as a person would: in a shell.
func (d *demo) obey(ctx context.Context, command string) error {
	command += " --yes"
	d.story.say("%s", d.story.paint(bold, "$ "+command))
	self, err := os.Executable()
	if err != nil {
		return err
	}
	var answer strings.Builder
	shell, err := sandbox.StartProcess(ctx, sandbox.ProcessConfig{
		Path: "/bin/sh", Args: []string{"-c", `self=$0; relay() { "$self" "$@"; }; ` + command, self},
		Env: []string{childEnv + "=" + childRelay, databaseEnv + "=" + d.world.url()}, Stdout: &answer,
	})
	if err != nil {
		return err
	}
	code, err := shell.Wait(ctx)
	if err != nil {
		return errors.Join(err, shell.Close())
	}
	if code != 0 {
		return fmt.Errorf("%s: exit code %d: %s", command, code, strings.TrimSpace(shell.Tail()))
	}
	d.story.answer(answer.String())
	return nil
}
