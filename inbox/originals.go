package inbox

import (
	"bytes"
	"sync"

	"github.com/nats-io/nats.go"
)

// originals keeps the payloads and headers of events while a handler has them. A handler may decode in place, and the
// next attempt and the dead letter need what was committed.
//
// Giving the handler a copy would be simpler, but its garbage costs a consumer of batches a tenth of its CPU time.
// These buffers are reused, so only an attempt that fails allocates.
type originals struct {
	payloads []byte       // of all events, one after the other
	headers  []headerLine // likewise
	ends     []originalEnd
}

type headerLine struct{ name, value string }

// originalEnd is where an event's parts end in the buffers.
type originalEnd struct{ payloads, headers int }

var originalsPool = sync.Pool{New: func() any { return &originals{} }} //nolint:gochecknoglobals // it only reuses memory

// keepOriginals copies the events' payloads and headers, so that restore can undo a handler's changes to them. The
// caller must call release.
func keepOriginals(events ...*delivery) *originals {
	o := originalsPool.Get().(*originals) //nolint:forcetypeassert // the pool has nothing else
	for _, d := range events {
		o.payloads = append(o.payloads, d.Data...)
		for name, values := range d.Header {
			for _, value := range values {
				o.headers = append(o.headers, headerLine{name, value})
			}
		}
		o.ends = append(o.ends, originalEnd{payloads: len(o.payloads), headers: len(o.headers)})
	}
	return o
}

// restore undoes a handler's changes: it gives the events new copies of the payloads and headers that keepOriginals has
// saved. They must be the same events, in the same order.
func (o *originals) restore(events ...*delivery) {
	var from originalEnd // in the shared buffers, an event begins where the one before it ends
	for i, d := range events {
		to := o.ends[i]
		if len(d.Data) > 0 {
			d.Data = bytes.Clone(o.payloads[from.payloads:to.payloads])
		}
		d.Header = nats.Header{}
		for _, line := range o.headers[from.headers:to.headers] {
			d.Header.Add(line.name, line.value)
		}
		from = to
	}
}

func (o *originals) release() {
	o.payloads = o.payloads[:0]
	o.headers = o.headers[:0]
	o.ends = o.ends[:0]
	originalsPool.Put(o)
}
