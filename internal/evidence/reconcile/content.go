package reconcile

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// content is what a comparison keeps of a row's event. It asks NATS only after the query for the rows has ended, since
// an unfinished query holds its lock on the table.
type content struct {
	key      stream.Key
	checksum verdict.Content
	subject  string
	payload  digest // only if the stream has a message to compare it with
}

// contentOf returns what the rules may need of a row's event. It computes the digest only if some evidence is of the
// present stream.
func contentOf(d *rowEvidence, ev *outbox.Event) content {
	own := content{key: d.row.Key, checksum: ledger.ContentOf(ev.Subject, ev.Payload), subject: ev.Subject}
	if slices.ContainsFunc(d.evidence, func(e verdict.Evidence) bool { return e.Current }) {
		own.payload = digestOf("", ev.Payload)
	}
	return own
}

// matchContent sets Match in each piece of a row's evidence for which the id is not enough, by comparing it with own,
// the content of the row's event.
//
// The checksums of a receipt decide if there are any. Otherwise it reads the message from the stream.
func (c *Comparison) matchContent(ctx context.Context, d *rowEvidence, own *content) (err error) {
	for i := range d.evidence {
		e := &d.evidence[i]
		test := verdict.TestFor(&d.facts, d.evidence, &c.past, i)
		if test == verdict.ByID {
			continue
		}
		e.Match = verdict.MatchChecksums(d.evidence, i, own.checksum, test)
		if e.Match == verdict.Incomparable && e.Current {
			if e.Match, err = c.matchMessage(ctx, e, own, test); err != nil {
				return err
			}
		}
		if e.Match == verdict.Same {
			e.Content = cmp.Or(e.Content, own.checksum) // for a receipt that outlasts the message
		}
	}
	return nil
}

// matchMessage reads the message that a piece of evidence names, and compares it with own, the content of a row's
// event. The subjects count unless the test is ByPayload, or the stream transforms them. The result is Incomparable if
// the message is gone or may not be read, and means nothing beside an error.
func (c *Comparison) matchMessage(
	ctx context.Context, e *verdict.Evidence, own *content, test verdict.Test,
) (verdict.Match, error) {
	if c.Unreadable != nil {
		return verdict.Incomparable, nil
	}
	m, err := c.Reader().At(ctx, e.Sequence)
	if goneOrDenied(err) {
		return verdict.Incomparable, nil
	}
	if err != nil {
		return verdict.Incomparable, err
	}
	// A stream that has gone back issues its sequences again, and the content of another id says nothing about this one.
	// A receipt may well be older than that. But if the scan has read the message, no verdict can rest on that scan.
	if stream.KeyOf(m.EventID) != own.key {
		if e.Source == verdict.Message {
			return verdict.Incomparable, c.readsDiffer(e.Sequence)
		}
		return verdict.Incomparable, nil
	}
	samePayload := digestOf("", m.Payload) == own.payload
	sameSubject := test == verdict.ByPayload || m.Subject == own.subject || c.Observed.SubjectTransform
	if samePayload && sameSubject {
		return verdict.Same, nil
	}
	return verdict.Different, nil
}

// readsDiffer returns the error for a sequence at which the scan and a later read have found different ids. The scan's
// consumer can be on any replica, whereas the stream's leader answers a single read.
func (c *Comparison) readsDiffer(sequence uint64) error {
	return &finding.Error{
		Code: finding.StreamRegressed,
		Err: fmt.Errorf("two reads of stream %q found different events at sequence %d: "+
			"it has gone back or was recreated meanwhile, or its replicas differ",
			c.Stream, sequence),
		Fix: "try again; if this error returns, the replicas differ, which a full stream can cause before NATS 2.14",
	}
}

type digest [sha256.Size]byte

// digestOf returns a hash of a subject and a payload. It ignores white space and the order of keys in JSON, which jsonb
// changes and another publisher does not.
func digestOf(subject string, payload []byte) digest {
	if json.Valid(payload) {
		var value any
		d := json.NewDecoder(bytes.NewReader(payload))
		d.UseNumber()
		_ = d.Decode(&value)             // the text is valid
		payload, _ = json.Marshal(value) // and so is its value
	}
	return sha256.Sum256(slices.Concat([]byte(subject+" "), payload))
}
