package slot

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/quote"
)

// JudgeNames returns an error if --slot or --publication is probably wrong: one of the two does not exist, and the
// records in the publications show that the other is used with a different partner. A slot that is created for such a
// pair would serve no relay.
func (s State) JudgeNames(ctx context.Context, conn *pgx.Conn, cfg Config) error {
	rows, _ := conn.Query(ctx, `SELECT pubname::text, coalesce(obj_description(oid, 'pg_publication'), '') FROM pg_publication`,
		pgx.QueryExecModeExec) // rows has its error
	var publication, comment string
	var found finding.List
	_, err := pgx.ForEachRow(rows, []any{&publication, &comment}, func() error {
		m, _ := parseComment(comment)
		if publication == cfg.Publication && s.Publication != nil {
			m = s.Publication.Mark()
		}
		_, recordsSlot := m.Slots[cfg.Slot]
		switch {
		case s.Publication == nil && recordsSlot && s.Slot != nil: // another publication records this slot
			found.Add(finding.Fail, "publication", finding.PublicationMissing, "give the right name: --publication "+quote.Shell(publication),
				"publication %q does not exist, and slot %q is used with publication %q", cfg.Publication, cfg.Slot, publication)
		case s.Slot == nil && publication == cfg.Publication && !recordsSlot: // this publication may record other slots
			usable, foreign := s.recordedSlots(m)
			for _, name := range usable {
				found.Add(finding.Fail, AboutSlot, finding.SlotMissing, "give the right name: --slot "+quote.Shell(name),
					"slot %q does not exist, and publication %q is used with slot %q", cfg.Slot, publication, name)
			}
			if len(usable) == 0 && len(foreign) > 0 {
				found.Add(finding.Fail, AboutSlot, finding.SlotMissing, s.copyAdvice(cfg, foreign[0]),
					"slot %q does not exist, and publication %q has the record of slot %q, which belongs to database %q",
					cfg.Slot, publication, foreign[0], s.foreignSlots[foreign[0]])
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("read the names of the publications: %w", err)
	}
	return found.Err()
}

// NameAdvice returns the fix for a forgotten or misspelt --slot: the tables are set up, but with another slot, and
// nothing records one of this name that this database can use. If all recorded slots belong to other databases, this
// database is a copy, and the fix gives it a slot of its own. If the user has named no slot and none of the tables
// exists, the fix names the slots that the database is set up with. Otherwise the result is empty.
func (s State) NameAdvice(cfg Config) string {
	if s.ownSlot() {
		return ""
	}
	if s.ServedSince(cfg).IsZero() {
		return rightName(cfg, s.otherSlots)
	}
	usable, foreign := s.recordedSlots(s.Publication.record())
	if len(usable) == 0 && len(foreign) > 0 {
		return s.copyAdvice(cfg, foreign[0])
	}
	return rightName(cfg, usable)
}

// rightName returns the advice to use one of the recorded slots. It is empty if there is none, or if cfg has one.
func rightName(cfg Config, recorded []string) string {
	if len(recorded) == 0 || slices.Contains(recorded, cfg.Slot) {
		return ""
	}
	flags := make([]string, len(recorded))
	for i, name := range recorded {
		flags[i] = "--slot " + quote.Shell(name)
	}
	return "give the right name: " + strings.Join(flags, " or ")
}

// recordedSlots returns the sorted names of a record's slots: those that this database can use, and those that belong
// to another database. A copy of a database has the original's record, and a cluster has each name only once.
func (s State) recordedSlots(m Mark) (usable, foreign []string) {
	for _, name := range slices.Sorted(maps.Keys(m.Slots)) {
		if _, taken := s.foreignSlots[name]; taken {
			foreign = append(foreign, name)
		} else {
			usable = append(usable, name)
		}
	}
	return usable, foreign
}

// copyAdvice returns the steps that start a copy of a database beside the original, whose slot has the given name. The
// copy must not publish into the original's stream, which a repair would do.
func (s State) copyAdvice(cfg Config, originalSlot string) string {
	if _, taken := s.foreignSlots[cfg.Slot]; taken || s.Slot != nil {
		cfg = cfg.renamed(s.Database)
	}
	stream := s.streamOfCopy(cfg, originalSlot)
	original := s.foreignSlots[originalSlot]
	return strings.Join([]string{
		fmt.Sprintf("if this database is a copy of %q, give it a slot and a stream of its own, which begin with its next event:", original),
		cfg.Command("relay slot create"),
		cfg.Command("relay setup") + " --change-setup" + stream,
		cfg.Command("relay accept") + stream + " --only true  # abandons the events of the copied rows",
		fmt.Sprintf("if it replaces %q, first drop slot %q in that database", original, originalSlot),
	}, "\n")
}

// streamOfCopy returns the flags for the stream and the subjects of a copy. They are named after its slot, unless the
// user has evidently chosen both already.
func (s State) streamOfCopy(cfg Config, originalSlot string) string {
	ofOriginal := s.Publication.record().Slots[originalSlot].Stream.Name
	otherStream := ofOriginal != "" && s.Stream.Name != "" && s.Stream.Name != ofOriginal
	rest, defaultPrefix := cfg.subjectAfterPrefix()
	if otherStream && !defaultPrefix {
		return streamFlags(s.Stream.Name, rest)
	}
	return cfg.streamNamedAfterSlot(rest)
}
