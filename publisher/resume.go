package publisher

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// RegressedError means that the stream is shorter than it was, or was shorter in between: it has lost acked messages.
type RegressedError struct {
	Stream      string
	Last, Acked uint64 // messages after Last and up to Acked were acked and may be lost
	Replaced    bool   // the stream has grown again, and has another message at Acked
	Remade      bool   // somebody deleted the stream and made it again
	Expired     bool   // the lost messages were older than the stream's max_age
}

func (e *RegressedError) Error() string {
	what := fmt.Sprintf("stream %q ends at sequence %d, but sequence %d was acked", e.Stream, e.Last, e.Acked)
	if e.Replaced {
		what = fmt.Sprintf("stream %q has another message at sequence %d than the acked one", e.Stream, e.Acked)
	}
	switch {
	case e.Remade:
		return what + ": it was deleted and recreated"
	case e.Expired:
		return what + ": the messages had expired"
	}
	return what + ": the broker lost messages"
}

// Resume finds out, beside the loop, where publishing can resume. It waits for the answers to the last epoch, connects
// if there is no good connection, and reads the tail. Run does not touch the publisher; Apply does, on the loop.
type Resume struct {
	cfg       Config
	origin    outbox.Origin
	session   bool // the first Resume of a session: it reads the whole tail
	confirmed pglogrepl.LSN
	repairLSN pglogrepl.LSN         // for a repair, Supply.Before; 0 in a relay
	disputed  uint64                // up to this sequence the failed epoch may have had a duplicate skipped; 0: none
	ended     *epoch                // the last epoch, whose answers Run waits for; nil if there was none
	link      *link                 // nil: Run dials
	collision *idCollision          // if it is set, Run compares only that, and reads neither L nor the tail
	stream    stream.State          // when the last epoch began
	heard     time.Time             // when the last answer arrived
	from      uint64                // the sequence to read from, unless session is set
	acked     uint64                // the highest sequence acked in this process
	anchor    anchor                // the last message that relay knows
	pending   map[stream.Key]uint64 // the ordinals of the pending events that are not done
	room      int                   // how many more ids of the tail fit into memory
	read      uint64                // the number of events that were read before the stream is asked
	replay    error                 // ends the session, unless the stream has regressed
	closing   *sync.WaitGroup       // the publisher's, for the connections that are being closed

	stepDown func(context.Context, *link) error // nil unless the stream needs another leader first
}

// Resumed is the result of a Resume.
type Resumed struct {
	link    *link
	stream  stream.State // as the stream's leader told it; LastSeq is L
	tail    tail
	anchor  anchor           // the message at L
	found   map[uint64]place // the messages with the ids of pending events, by the events' ordinals
	own     uint64           // the last sequence of relay's subjects; only with a subject fence
	thinned bool             // the stream's own rules may have removed messages of the tail
	short   bool
}

// Short reports whether the stream has removed messages that the slot's confirmed LSN may not cover. Then nobody can
// know whether an event that PostgreSQL sends again was stored. Only the first Resume of a session looks.
func (r *Resumed) Short() bool { return r.short }

// Run finds out where publishing can resume. It waits for the last epoch's outstanding answers, and connects if there
// is no live connection. Then it asks for L and reads the tail, or for an id collision only compares one message with
// its event.
//
// Run blocks for as long as the servers do, until ctx ends. Its errors are a *RegressedError, an ErrReplay, those of
// stream.Dial and stream.Inspect, a *finding.UnfitError of the stream, and others of NATS.
func (r *Resume) Run(ctx context.Context) (*Resumed, error) {
	if r.ended != nil {
		r.ended.settle(ctx)
	}
	l, err := r.liveLink(ctx)
	if err != nil {
		return nil, err
	}
	resumed := &Resumed{link: l, stream: r.stream}
	if r.collision != nil {
		err = r.collision.compare(ctx, r.reader(l, r.stream))
	} else {
		resumed, err = r.inspect(ctx, l)
	}
	err = cmp.Or(err, r.replay) // an ErrReplay is known beforehand, but an error about the stream goes first
	if err != nil {
		if l != r.link { // liveLink has dialled it, and no Apply will adopt it
			r.closing.Go(l.nc.Close)
		}
		return nil, err
	}
	return resumed, nil
}

// liveLink returns the publisher's connection if it is alive, and otherwise dials a new one.
func (r *Resume) liveLink(ctx context.Context) (*link, error) {
	if r.link != nil && !r.link.dead.Load() {
		return r.link, nil
	}
	return dialLink(ctx, r.cfg.Conn)
}

func (r *Resume) reader(l *link, s stream.State) *tailReader {
	return &tailReader{
		Reader: stream.Reader{Conn: l.nc, Domain: r.cfg.Conn.JSDomain, Stream: s, Subjects: r.cfg.subjects(s)},
		origin: r.origin, confirmed: r.confirmed, repairLSN: r.repairLSN, disputed: r.disputed, room: r.room,
	}
}

// inspect asks the stream's leader for L, checks that the stream is fit and has lost nothing that relay knows, and
// reads the tail. The first Resume of a session (r.session) searches for the tail's start; a later one begins at
// r.from. inspect also reads the message at L, the anchor, by which the next Resume can notice a loss.
func (r *Resume) inspect(ctx context.Context, l *link) (*Resumed, error) {
	s, err := r.askLeader(ctx, l)
	if err != nil {
		return nil, err
	}
	reader := r.reader(l, s)
	if !r.session {
		if err := r.checkAnchor(ctx, reader); err != nil {
			return nil, err
		}
	}
	var own uint64 // the last sequence of relay's subjects, for a subject fence
	if r.cfg.fence(s) == stream.FenceSubject {
		if own, err = reader.extend(ctx); err != nil {
			return nil, err
		}
		s = reader.Stream // extend may have moved L
	}
	from := r.from
	if from > s.LastSeq+1 { // the stream was recreated or cut short since a repair compared it
		from = 1
	}
	if r.session {
		if from, err = reader.start(ctx); err != nil {
			return nil, err
		}
	}
	res := &Resumed{link: l, stream: s, short: reader.short, own: own, thinned: reader.thinned(from)}
	if res.tail, res.found, err = reader.read(ctx, from, r.pending); err != nil {
		return nil, err
	}
	if res.anchor, err = anchorAt(ctx, reader, s.LastSeq); err != nil {
		return res, err
	}
	recreated, err := r.recreatedSince(ctx, l, s)
	if err != nil {
		return res, err
	}
	if recreated { // the answers may be about two streams, so start over
		return r.inspect(ctx, l)
	}
	return res, nil
}

// askLeader returns the state of the stream, or an error if the stream is unfit, or ends before an acked sequence.
func (r *Resume) askLeader(ctx context.Context, l *link) (stream.State, error) {
	if r.stepDown != nil { // the stream's leader keeps the id of a refused event, so ask for another leader
		if err := r.stepDown(ctx, l); err != nil {
			return stream.State{}, err
		}
	}
	s, err := stream.Inspect(ctx, l.nc, r.cfg.Conn.JSDomain, r.cfg.Stream)
	if err != nil {
		return stream.State{}, err
	}
	if s.LastSeq < r.acked {
		return stream.State{}, r.regressed(s, &RegressedError{Last: s.LastSeq, Acked: r.acked})
	}
	if err := r.cfg.fit(s); err != nil {
		return stream.State{}, err
	}
	return s, nil
}

// recreatedSince reports whether somebody has recreated the stream since it had the state s. Under the stream fence it
// does not ask, and reports false: that fence would notice it.
func (r *Resume) recreatedSince(ctx context.Context, l *link, s stream.State) (bool, error) {
	if r.cfg.fence(s) == stream.FenceStream {
		return false, nil
	}
	now, err := stream.Inspect(ctx, l.nc, r.cfg.Conn.JSDomain, r.cfg.Stream)
	if err != nil {
		return false, err
	}
	return !now.Created.Equal(s.Created), nil
}

// checkAnchor returns a *RegressedError if the stream has another message in place of the anchor, the last one that
// relay knows: the stream has then lost its end and grown again. If no message is at that sequence, it proves nothing.
func (r *Resume) checkAnchor(ctx context.Context, reader *tailReader) error {
	now, err := anchorAt(ctx, reader, r.anchor.seq)
	if err != nil {
		return err
	}
	if now.seq != 0 && now != r.anchor {
		return r.regressed(reader.Stream, &RegressedError{Last: r.anchor.seq - 1, Acked: r.anchor.seq, Replaced: true})
	}
	return nil
}

// regressed completes the error with the cause.
func (r *Resume) regressed(s stream.State, err *RegressedError) error {
	err.Stream = s.Name
	err.Remade = !s.Created.Equal(r.stream.Created) && !s.CreatedWasReset()
	// The newest message is either one that this process has published, or one that it found when the last epoch began.
	newest := later(r.heard, r.stream.LastTime)
	err.Expired = s.MaxAge > 0 && time.Since(newest) > s.MaxAge
	return err
}

// anchor is the last message that relay knows in the stream. A stream that has lost its end and grown again can be as
// long as before: only this message shows the loss.
type anchor struct {
	seq uint64 // 0: relay knows no message
	key stream.Key
}

// anchorAt reads the message at a sequence, and returns it as an anchor: its sequence and a key of its id, by which
// relay can tell later whether the stream still has that message. Without an id, the time at which it was stored takes
// the id's place. The anchor is zero if no message is there.
func anchorAt(ctx context.Context, r *tailReader, seq uint64) (anchor, error) {
	if seq == 0 {
		return anchor{}, nil
	}
	m, err := r.At(ctx, seq)
	switch {
	case errors.Is(err, stream.ErrNoMessage):
		return anchor{}, nil // the message was removed, which proves nothing
	case err != nil:
		return anchor{}, err
	}
	return anchor{seq: seq, key: stream.KeyOf(cmp.Or(m.EventID, m.StoredAt.String()))}, nil
}
