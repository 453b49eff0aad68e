package publisher

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
)

// Only a complete ack of the relay's own stream gives a sequence.
func TestOnlyAckOfOwnStreamCounts(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		domain, text string
		seq          uint64
		ends         finding.Code // "": acked, or known
		refusal      int
		known        uint64 // the sequence of the message that has the id
	}{
		{text: `{"stream":"S","seq":2}`, seq: 2},
		{text: `{"stream":"S", "seq":2}`, seq: 2},
		{text: `{"seq":2,"stream":"S"}`, seq: 2},
		{text: `{"stream":"S","domain":"hub","seq":2}`, ends: finding.OtherStream},
		{domain: "hub", text: `{"stream":"S","seq":2}`, ends: finding.OtherStream},
		{domain: "hub", text: `{"stream":"S","domain":"edge","seq":2,"duplicate":true}`, ends: finding.OtherStream},
		{domain: "hub", text: `{"stream":"S","domain":"hub","seq":2}`, seq: 2},
		{text: `{"stream":"S","seq":9999999999999999999}`, seq: 9999999999999999999},
		{text: `{"stream":"S","seq":18446744073709551615}`, seq: 1<<64 - 1},
		{text: `{"stream":"S","seq":18446744073709551618}`, ends: finding.Answer}, // 2 in 64 bits
		{text: `{"stream":"S","seq":100000000000000000000000000002}`, ends: finding.Answer},
		{text: `{"stream":"S","seq":}`, ends: finding.Answer},
		{text: `{"stream":"S","seq":-2}`, ends: finding.Answer},
		{text: `{"stream":"S","seq":2`, ends: finding.Answer},
		{text: `{"stream":"S","seq":2}}`, ends: finding.Answer},
		{text: `{"stream":"S","seq":2,"duplicate":true}`, known: 2},
		{text: `{"stream":"S","seq":0,"duplicate": true}`, ends: finding.Refused},
		{text: `{"stream":"T","seq":2}`, ends: finding.OtherStream},
		{text: `{"stream":"T","seq":2,"duplicate":true}`, ends: finding.OtherStream},
		{text: `{"error":{"code":409,"err_code":10158},"stream":"S","seq":2}`, ends: finding.Refused, refusal: 10158},
		{text: `{"error":{"code":400,"err_code":10071},"stream":"S","seq":0}`, ends: finding.Sequence, refusal: 10071},
		{text: `{"error":{"code":400,"err_code":10164},"stream":"S","seq":0}`, ends: finding.Sequence, refusal: 10164},
		{text: `{"error":{},"stream":"S","seq":2}`, ends: finding.Refused},
		{text: `{}`, ends: finding.Answer},
		{text: `hello`, ends: finding.Answer},
		{text: ``, ends: finding.Answer},
	} {
		seq, failure := newAckParser("S", c.domain).parse(&nats.Msg{Data: []byte(c.text)})
		switch {
		case c.known > 0 && (failure == nil || failure.original != c.known || failure.Code != ""):
			t.Errorf("%s: sequence %d, %+v, want the sequence %d", c.text, seq, failure, c.known)
		case c.known == 0 && c.ends == "" && (failure != nil || seq != c.seq):
			t.Errorf("%s: sequence %d, %v, want %d", c.text, seq, failure, c.seq)
		case c.ends != "" && (failure == nil || failure.Code != c.ends || failure.Refusal != c.refusal):
			t.Errorf("%s: sequence %d, %+v, want %s", c.text, seq, failure, c.ends)
		}
	}
}

// A single server with a full disk still answers requests, and only its acks stay away.
func TestTimeoutNamesAFullDisk(t *testing.T) {
	t.Parallel()
	if fix := (&EpochError{Code: finding.Timeout}).fix(); !strings.Contains(fix, "restart that server") {
		t.Errorf("the fix is %q", fix)
	}
}
