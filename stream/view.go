package stream

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/nats-io/nats.go"
)

// View is a stream at one moment, as people want to see it.
type View struct {
	State
	Consumers []Consumer
	Unknown   error     // why the consumers are not known, nil if they are
	Newest    []Message // the newest first
}

// Viewer looks at a stream again and again, over one connection.
type Viewer struct {
	reader   Reader
	view     View // of the last look
	searches *Searches

	refusedAt time.Time // when the server last refused the list of consumers

	slot, template string // what Expect has set; empty: no look searches for cut-off consumers
}

// NewViewer returns a viewer. It owns the connection.
func NewViewer(nc *nats.Conn, domain, name string) *Viewer {
	return &Viewer{reader: Reader{Conn: nc, Domain: domain, Stream: State{Name: name}, Subjects: ">"}, searches: &Searches{}}
}

// Remember makes the viewer keep its searches in s, so that a viewer on a later connection can continue them.
func (v *Viewer) Remember(s *Searches) { v.searches = s }

// Expect makes each look find the consumers that a slot's subject template has cut off; see [Reader.FindCutOff].
func (v *Viewer) Expect(slot, template string) {
	v.slot = slot
	v.template = template
}

// Close closes the connection.
func (v *Viewer) Close() { v.reader.Conn.Close() }

// newestBytes bounds what one look reads: a message comes with its payload.
const newestBytes = 1 << 20

// Look returns the stream's present state and consumers, and its newest messages, at most as many as newest says. It
// keeps the messages of the last look, and so reads none twice.
func (v *Viewer) Look(ctx context.Context, newest int) (View, error) {
	state, err := Inspect(ctx, v.reader.Conn, v.reader.Domain, v.reader.Stream.Name)
	if err != nil {
		return View{}, err
	}
	if state.Created != v.view.Created || state.LastSeq < v.view.LastSeq {
		v.view.Newest = nil // somebody has made the stream again
	}
	v.view.State = state
	v.reader.Stream = state
	v.readConsumers(ctx)
	if v.template != "" {
		v.reader.FindCutOff(ctx, v.view.Consumers, v.slot, v.template)
	}
	if newest > 0 && state.Messages > 0 {
		err = v.readNewest(ctx, newest)
	}
	return v.view, err
}

// refusalLasts is the pause before a refused request is repeated. The server logs each refusal, but a reload of its
// configuration can grant the permission to a connection that is open.
const refusalLasts = time.Minute

// readConsumers brings view.Consumers and view.Unknown up to date, unless the server has just refused the request.
func (v *Viewer) readConsumers(ctx context.Context) {
	if time.Since(v.refusedAt) < refusalLasts {
		return
	}
	v.view.Consumers, v.view.Unknown = v.searches.Consumers(ctx, &v.reader)
	if errors.Is(v.view.Unknown, ErrNoPermission) {
		v.refusedAt = time.Now()
	}
}

// readNewest brings view.Newest up to date: up to most messages, the newest first. It reads only messages after the
// newest one of the last look, and no more of them than fit into newestBytes at the stream's average size. The stream
// must not be empty.
func (v *Viewer) readNewest(ctx context.Context, most int) error {
	s := v.view.State
	before := v.view.Newest
	averageBytes := max(1, s.Bytes/s.Messages)
	affordable := max(1, newestBytes/averageBytes)
	count := min(s.LastSeq, uint64(most), affordable)
	from := s.LastSeq + 1 - count
	if len(before) > 0 {
		from = max(from, before[0].Sequence+1)
	}
	var next []Message
	err := v.reader.singly(ctx, from, s.LastSeq, func(m Message) bool {
		next = append(next, m)
		return true
	})
	slices.Reverse(next)
	all := slices.Concat(next, before)
	v.view.Newest = all[:min(most, len(all))]
	return err
}
