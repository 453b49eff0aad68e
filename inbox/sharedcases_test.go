package inbox

import (
	"encoding/hex"
	"encoding/json"
	"maps"
	"os"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/outbox"
)

// readSharedCases reads a file of clients/testdata, whose cases the packages for Python and TypeScript run too.
func readSharedCases(t *testing.T, file string, cases any) {
	t.Helper()
	text, err := os.ReadFile("../clients/testdata/" + file)
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(text, cases); err != nil {
		t.Fatal(err)
	}
}

func TestSharedCasesOfTimes(t *testing.T) {
	t.Parallel()
	var cases struct {
		Times []struct {
			Name, Text   string
			Microseconds *int64
		}
	}
	readSharedCases(t, "times.json", &cases)
	if len(cases.Times) == 0 {
		t.Fatal("no cases")
	}
	for _, c := range cases.Times {
		m := Message{Header: nats.Header{outbox.HeaderCommittedAt: {c.Text}}}
		m.readHeaders()
		switch {
		case c.Microseconds == nil && !m.CommittedAt.IsZero():
			t.Errorf("%s: %q is read as %v, want no time", c.Name, c.Text, m.CommittedAt)
		case c.Microseconds != nil && m.CommittedAt.UnixMicro() != *c.Microseconds:
			t.Errorf("%s: %q is read as %d, want %d", c.Name, c.Text, m.CommittedAt.UnixMicro(), *c.Microseconds)
		}
	}
}

// fingerprintCases is fingerprints.json. A null there is an empty string here.
type fingerprintCases struct {
	Usual        map[string]string
	Fingerprints []struct {
		Name, Fingerprint string
		Event             map[string]string
	}
	Collisions []struct {
		Name, Substitute string
		First, Second    map[string]string
	}
}

func readFingerprintCases(t *testing.T) *fingerprintCases {
	t.Helper()
	var cases fingerprintCases
	readSharedCases(t, "fingerprints.json", &cases)
	if len(cases.Fingerprints) == 0 || len(cases.Collisions) == 0 {
		t.Fatal("a group has no cases")
	}
	return &cases
}

// eventWith returns the usual event with a case's changes.
func (f *fingerprintCases) eventWith(changes map[string]string) *delivery {
	fields := maps.Clone(f.Usual)
	maps.Copy(fields, changes)
	header := nats.Header{
		outbox.HeaderMsgID:       {fields["id"]},
		outbox.HeaderPosition:    {fields["position"]},
		outbox.HeaderAggregateID: {fields["aggregate"]},
		outbox.HeaderCommittedAt: {fields["committed_at"]},
		outbox.HeaderRepaired:    {fields["repaired"]},
	}
	d := &delivery{Message: Message{Header: header, Data: []byte(fields["payload"])}}
	d.readHeaders()
	return d
}

func TestSharedCasesOfFingerprints(t *testing.T) {
	t.Parallel()
	cases := readFingerprintCases(t)
	for _, c := range cases.Fingerprints {
		got := hex.EncodeToString(cases.eventWith(c.Event).fingerprint())
		if want := strings.ReplaceAll(c.Fingerprint, " ", ""); got != want {
			t.Errorf("%s: got %q, want %q", c.Name, got, want)
		}
	}
}

func TestSharedCasesOfCollisions(t *testing.T) {
	t.Parallel()
	cases := readFingerprintCases(t)
	for _, c := range cases.Collisions {
		stored := cases.eventWith(c.First).ownFingerprint()
		var got string
		if collision := cases.eventWith(c.Second).collisionWith(stored); collision != nil {
			got = collision.substitute
		}
		if got != c.Substitute {
			t.Errorf("%s: got %q, want %q", c.Name, got, c.Substitute)
		}
	}
}
