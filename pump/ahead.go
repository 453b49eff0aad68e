package pump

import (
	"context"
	"errors"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/replication"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// Ahead predicts whether the next relay will halt. It reads the slot's first pending transaction with events, or up to
// end, the end of the WAL, and confirms nothing. It returns the error with which that relay will halt there, or nil.
// One transaction is enough: a relay that has halted has confirmed everything before it. Nobody may hold the slot.
func Ahead(
	ctx context.Context, database *pgx.ConnConfig, cfg slot.Config, end pglogrepl.LSN, rules stream.Rules,
) (halts *finding.Error, err error) {
	events := 0
	var halt HaltError
	decoder := outbox.NewDecoder(cfg.Tables, cfg.Layout)
	visit := func(s *replication.Session, m replication.Message, ev *outbox.Event) (more bool) {
		if m.Kind == replication.Event {
			events++
			if poison, is := errors.AsType[*outbox.PoisonError](rules.Judge(ev)); is {
				halt.Origin = outbox.Origin{Slot: cfg.Slot, System: s.System()}
				halt.Transaction = outbox.FormatTransaction(halt.Origin, ev.Position, ev.CommitTime)
				halt.add(poison)
			}
		}
		transactionRead := m.Kind == replication.Commit && events > 0
		walRead := max(m.EndLSN, m.WALEnd) >= end // only a Commit has EndLSN, and only a Keepalive WALEnd
		return !transactionRead && !walRead
	}
	// Read a copy, because the slot's statistics must still show the next relay whether the slot was recreated.
	ofCopy := replication.Config{Slot: cfg.Slot, Publication: cfg.Publication, Copy: true}
	err = replication.Peek(ctx, &database.Config, ofCopy, decoder, visit)
	if errors.Is(err, replication.ErrPublicationUnknown) {
		fix := cfg.Command("relay repair")
		return &finding.Error{Code: finding.PublicationMaybeYounger, Err: slot.TooOld(cfg), Fix: fix}, nil
	}
	if err != nil || halt.Count == 0 {
		return nil, err
	}
	text := "a relay halts at " + halt.events()
	return &finding.Error{Code: finding.PoisonWaits, Err: &halt, Text: text, Fix: halt.fix()}, nil
}
