package reconcile

import (
	"context"
	"errors"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/stream"
)

// present knows which events have the stream's sequences now: by their messages, or by the acks that a publisher has
// yet to record.
type present struct {
	reader  *stream.Reader
	opening *ledger.Opening // may be nil
}

// mostProbes bounds the search in a shared stream, where most of the messages that are left have no receipt.
const mostProbes = 8

// overwrites reports whether the stream has provably gone back to before a receipt's sequence: it ends before that
// sequence, or has another event there.
//
// A message that is gone proves nothing. But a broker that has lost an earlier sequence has lost this one too. So the
// search steps back, through events and receipts in turn, to a sequence that has both, and that sequence decides.
func (p present) overwrites(ctx context.Context, all ledger.Receipts, receipt ledger.Entry) (bool, error) {
	if receipt.Sequence > p.reader.Stream.LastSeq {
		return true, nil
	}
	for range mostProbes {
		nearest, err := p.latest(ctx, receipt.Sequence)
		if err != nil || nearest.Sequence == 0 {
			return false, err
		}
		if nearest.Sequence < receipt.Sequence {
			earlier, err := all.Last(ctx, ledger.Range{First: 1, Last: nearest.Sequence})
			receipt = earlier.Entry
			if err != nil || receipt.Sequence == 0 {
				return false, err
			}
		}
		if nearest.Sequence == receipt.Sequence {
			return nearest.Key != receipt.Key, nil
		}
	}
	return false, nil
}

// latest returns sequence and key of the last known event up to a sequence, the zero Entry if there is none. That is
// the publisher's last unrecorded ack, unless the stream has a later message.
func (p present) latest(ctx context.Context, limit uint64) (latest ledger.Entry, err error) {
	if p.opening != nil {
		latest = p.opening.Latest(limit)
	}
	// JetStream finds only the next message, so this is a bisection. It begins at the limit, which usually has one.
	low, high := max(latest.Sequence+1, p.reader.Stream.FirstSeq), limit
	for from := high; low <= high; from = low + (high-low)/2 {
		m, err := p.reader.Next(ctx, from)
		switch {
		case errors.Is(err, stream.ErrNoPermission):
			return latest, nil
		case errors.Is(err, stream.ErrNoMessage), err == nil && m.Sequence > high:
			high = from - 1
		case err != nil:
			return latest, err
		default:
			latest = ledger.Entry{Sequence: m.Sequence, Key: stream.KeyOf(m.EventID)}
			low = m.Sequence + 1
		}
	}
	return latest, nil
}
