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
	return AheadWith(ctx, database, cfg, outbox.NewDecoder(cfg.Tables, cfg.Layout), end, rules)
}

// AheadWith is [Ahead] with the decoder of [slot.State.Decoder], which also knows the tables' children and former names.
func AheadWith(
	ctx context.Context, database *pgx.ConnConfig, cfg slot.Config, decoder *outbox.Decoder, end pglogrepl.LSN, rules stream.Rules,
) (halts *finding.Error, err error) {
	next := &nextTransaction{slot: cfg.Slot, end: end, rules: rules}
	// Read a copy, because the slot's statistics must still show the next relay whether the slot was recreated.
	ofCopy := replication.Config{Slot: cfg.Slot, Publication: cfg.Publication, Copy: true}
	err = replication.Peek(ctx, &database.Config, ofCopy, decoder, next.visit)
	if errors.Is(err, replication.ErrPublicationUnknown) {
		fix := cfg.Command("relay repair")
		return &finding.Error{Code: finding.PublicationMaybeYounger, Err: slot.TooOld(cfg), Fix: fix}, nil
	}
	if unlisted, is := errors.AsType[*finding.Error](err); is && unlisted.Code == finding.TableUnlisted {
		return unlisted, nil
	}
	halt := &next.halt
	if err != nil || halt.Count == 0 {
		return nil, err
	}
	text := "a relay halts at " + halt.events()
	return &finding.Error{Code: finding.PoisonWaits, Err: halt, Text: text, Fix: halt.fix()}, nil
}

// nextTransaction collects the poison events of a slot's first pending transaction with events.
type nextTransaction struct {
	slot  string
	end   pglogrepl.LSN // of the WAL
	rules stream.Rules

	events int // read so far
	halt   HaltError
}

// visit takes one message, and adds a poison event to n.halt. It reports whether more messages must be read.
func (n *nextTransaction) visit(s *replication.Session, m replication.Message, ev *outbox.Event) (more bool) {
	if m.Kind == replication.Event {
		n.events++
		if poison, is := errors.AsType[*outbox.PoisonError](n.rules.Judge(ev)); is {
			n.halt.Origin = outbox.Origin{Slot: n.slot, System: s.System()}
			n.halt.Transaction = outbox.FormatTransaction(n.halt.Origin, ev.Position, ev.CommitTime)
			n.halt.add(poison)
		}
	}
	transactionRead := m.Kind == replication.Commit && n.events > 0
	walRead := max(m.EndLSN, m.WALEnd) >= n.end // only a Commit has EndLSN, and only a Keepalive WALEnd
	return !transactionRead && !walRead
}
