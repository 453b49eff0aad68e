package careless

import (
	"fmt"
	"sync"
	"sync/atomic"
)

// event is the judge's record of an event. The handler may read its id and draft, and change its atomic fields. The
// others belong to the round's goroutine.
type event struct {
	draft
	id   string
	body []byte // that its message must have

	writer       transaction
	committed    bool
	beforeStart  bool // it was in the stream when the service first started
	mayBeSkipped bool // the operator has acked it, or has let JetStream give it up

	erred              atomic.Bool // the handler has made its mistake
	committedAndFailed atomic.Bool
}

func (e *event) String() string {
	return fmt.Sprintf("event %s (payload %q, headers %v, PayloadType %q, client %v, mistake %q)",
		e.id, e.payload, e.headers, e.writer.payloadType, e.writer.client, e.mistake)
}

// record has the events of a round. Only find may be called from other goroutines than the round's.
type record struct {
	events []*event
	byID   sync.Map
}

func (r *record) add(id string, d draft, body []byte) *event {
	e := &event{draft: d, id: id, body: body}
	r.events = append(r.events, e)
	r.byID.Store(id, e)
	return e
}

// find returns nil for an id that the application has not written.
func (r *record) find(id string) *event {
	found, _ := r.byID.Load(id)
	e, _ := found.(*event)
	return e
}

func (r *record) committed() (n int) {
	for _, e := range r.events {
		if e.committed {
			n++
		}
	}
	return n
}
