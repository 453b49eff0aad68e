package reconcile

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"reflect"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// matchContent compares a row's event with each piece of evidence for which the rules ask that.
func (c *Comparison) matchContent(ctx context.Context, d *dossier, ev *outbox.Event) (err error) {
	own := ledger.ContentOf(ev.Subject, ev.Payload)
	for i := range d.evidence {
		e, test := &d.evidence[i], verdict.TestFor(&d.facts, d.evidence, &c.past, i)
		if test == verdict.ByID {
			continue
		}
		e.Match = verdict.MatchChecksums(d.evidence, i, own, test)
		if e.Match == verdict.Incomparable && e.Current {
			if e.Match, err = c.matchMessage(ctx, e.Sequence, ev, test); err != nil {
				return err
			}
		}
		if e.Match == verdict.Same {
			e.Content = cmp.Or(e.Content, own) // for a receipt that outlasts the message
		}
	}
	return nil
}

func (c *Comparison) matchMessage(ctx context.Context, sequence uint64, ev *outbox.Event, test verdict.Test) (verdict.Match, error) {
	if c.Unreadable != nil {
		return verdict.Incomparable, nil
	}
	m, err := c.Reader().At(ctx, sequence)
	if errors.Is(err, stream.ErrNoMessage) || errors.Is(err, stream.ErrNoPermission) {
		return verdict.Incomparable, nil
	}
	samePayload := bytes.Equal(m.Payload, ev.Payload) || sameJSON(m.Payload, ev.Payload)
	sameSubject := test == verdict.ByPayload || m.Subject == ev.Subject || c.Observed.SubjectTransform
	if samePayload && sameSubject {
		return verdict.Same, err
	}
	return verdict.Different, err
}

// sameJSON ignores white space and the order of keys, which jsonb changes and another publisher does not.
func sameJSON(a, b []byte) bool {
	decode := func(text []byte) (value any) {
		d := json.NewDecoder(bytes.NewReader(text))
		d.UseNumber()
		_ = d.Decode(&value) // the text is valid
		return value
	}
	return json.Valid(a) && json.Valid(b) && reflect.DeepEqual(decode(a), decode(b))
}
