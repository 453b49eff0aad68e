package slot

import "time"

// ServedSince returns since when a relay serves the table that came last, zero if it has served none.
func (s State) ServedSince(cfg Config) (last time.Time) {
	record := s.Publication.record()
	for cfg := range s.Each(cfg) {
		if since := record.Tables[cfg.Table.String()]; since.After(last) {
			last = since
		}
	}
	return last
}

// Served reports whether a relay has served one of the tables. Then a new slot leaves a gap behind the old one.
func (s State) Served(cfg Config) bool { return s.Streamed || !s.ServedSince(cfg).IsZero() }

// ownSlot reports whether the slot exists and can be a relay's in this database.
func (s State) ownSlot() bool {
	return s.Slot != nil && s.Slot.Type == "logical" && s.Slot.Plugin == "pgoutput" && s.Slot.Database == s.Database
}

// nameTaken reports whether something else has the slot's name: a standby, another program or another database.
func (s State) nameTaken() bool { return s.Slot != nil && !s.ownSlot() }

// slotOfOtherDatabase reports whether the name belongs to a logical slot of another database. All databases of a
// cluster share one namespace for slots.
func (s State) slotOfOtherDatabase() bool {
	return s.Slot != nil && s.Slot.Type == "logical" && s.Slot.Database != s.Database
}

// Fresh reports whether the tables await their first set-up. A slot that only has the same name does not count, nor do
// the events of another database's slot.
func (s State) Fresh(cfg Config) bool {
	if s.slotOfOtherDatabase() {
		s.Streamed = false // the stream's events with this slot's name are that database's
	}
	return !s.ownSlot() && !s.Served(cfg)
}

// SetupCommand returns the command that sets the tables up, with another name for the slot if something else has it. If
// that is the slot of another database's relay, that relay presumably uses the default stream and subjects too, so the
// command also names a stream and subjects of its own.
func (s State) SetupCommand(cfg Config) string {
	if !s.nameTaken() {
		return cfg.Command("relay setup")
	}
	cfg = cfg.renamed(s.Database)
	takenByOtherRelay := s.Slot.Plugin == "pgoutput" && s.Slot.Database != s.Database
	if takenByOtherRelay {
		return cfg.Command("relay setup") + cfg.ownStream()
	}
	return cfg.Command("relay setup")
}

// creationFix returns the fix for a missing slot or publication: the right name if --slot looks wrong, relay setup for
// a first set-up, and otherwise a repair. The command has another name for the slot if something else has it.
func (s State) creationFix(cfg Config) string {
	if fix := s.NameAdvice(cfg); fix != "" {
		return fix
	}
	firstSetup := !s.Served(cfg) || s.Fresh(cfg)
	if firstSetup {
		return s.SetupCommand(cfg)
	}
	if s.nameTaken() {
		cfg = cfg.renamed(s.Database)
	}
	return cfg.repair()
}
