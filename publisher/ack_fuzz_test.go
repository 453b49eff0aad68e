package publisher

import (
	"encoding/json"
	"regexp"
	"testing"

	"github.com/nats-io/nats.go"
)

// FuzzAnswer: whatever comes back for a message, it counts as stored only if JetStream's own words say so: this stream,
// no error, no duplicate, and that sequence.
func FuzzAnswer(f *testing.F) {
	zeros := regexp.MustCompile(`:0+([0-9])`)
	for _, data := range []string{
		`{"stream":"S","seq":7}`, `{"stream":"S", "seq":7}`, `{"stream":"S","seq":7,"duplicate":true}`,
		`{"stream":"S","seq":18446744073709551616}`, `{"stream":"S","seq":07}`, `{"stream":"S","seq":}`, `{"stream":"S","seq":7}}`,
		`{"stream":"T","seq":7}`, `{"stream":"S","domain":"d","seq":7}`,
		`{"error":{"code":400,"err_code":10071,"description":"wrong last sequence: 1"},"stream":"S","seq":0}`,
		`{"error":{}}`, `{"seq":7}`, `null`, ``, `+OK`,
	} {
		f.Add([]byte(data), "")
	}
	f.Add([]byte{}, "503")
	f.Fuzz(func(t *testing.T, data []byte, status string) {
		for _, domain := range []string{"", "d"} {
			seq, failure := newAckParser("S", domain).parse(&nats.Msg{Data: data, Header: nats.Header{"Status": {status}}})
			if failure != nil {
				if failure.Code == "" && !failure.duplicate || seq != 0 {
					t.Errorf("sequence %d, %#v", seq, failure)
				}
				continue
			}
			var ack struct {
				Stream    string
				Domain    string
				Seq       uint64
				Duplicate bool
				Error     any
			}
			plain := zeros.ReplaceAll(data, []byte(":$1")) // JSON has no 07, and nobody sends it
			err := json.Unmarshal(plain, &ack)
			same := ack.Stream == "S" && ack.Domain == domain && ack.Seq == seq
			if err != nil || !same || ack.Duplicate || ack.Error != nil {
				t.Errorf("%q counts as stored at %d: %+v, %v", data, seq, ack, err)
			}
		}
	})
}
