package delivery

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// arbitraryRow is a row as the test wrote it. Its payload begins with its number, so no two rows are alike.
type arbitraryRow struct {
	id, topic, payload string
	headers            map[string]string
	plain              bool // nothing about it is odd: it must be stored
}

const arbitraryLimit = 4000 // the stream's max_msg_size

func arbitraryText(random *rand.Rand) string {
	pieces := []string{
		"a", "b", ".", "*", ">", " ", "\t", "\r\n", "$JS", "é", "\u00a0", "😀", "'", `\`, `"]}`, "$relay$", "@", "Nats-", "Status", "404",
		"Nats-Msg-Id", string(rune(1 + random.IntN(255))), string(rune(1 + random.IntN(127))), strings.Repeat("x", 1100),
	}
	var text strings.Builder
	for range random.IntN(4) {
		text.WriteString(pieces[random.IntN(len(pieces))])
	}
	return text.String()
}

// arbitraryRows returns n rows, of which the last is plain.
func arbitraryRows(random *rand.Rand, n int) []arbitraryRow {
	all := make([]arbitraryRow, n)
	for i := range all {
		r := arbitraryRow{id: fmt.Sprint("row-", i), topic: "t", payload: fmt.Sprint(i, ":"), headers: map[string]string{}}
		r.plain = i == 0 || i == n-1 || random.IntN(3) == 0
		for odd := 1 + random.IntN(2); odd > 0 && !r.plain; odd-- {
			switch kind := random.IntN(26); kind / 5 {
			case 0:
				r.id = arbitraryText(random)
			case 1:
				r.topic = arbitraryText(random)
			case 2:
				r.headers[arbitraryText(random)] = "v"
			case 3:
				r.headers["n"] = arbitraryText(random)
			case 4:
				r.payload += strings.Repeat("x", arbitraryLimit-random.IntN(600))
			default:
				r.id = all[random.IntN(i)].id
			}
		}
		all[i] = r
	}
	return all
}

func (r arbitraryRow) is(w *harness.World, m harness.Message) bool {
	maps.DeleteFunc(m.Header, func(name string, _ []string) bool {
		return strings.HasPrefix(name, "Nats-") || strings.HasPrefix(name, "Relay-")
	})
	return m.ID == r.id && m.Subject == w.Subject(r.topic) &&
		maps.EqualFunc(m.Header, r.headers, func(got []string, want string) bool { return slices.Equal(got, []string{want}) })
}

// Whatever a row holds, it is stored unchanged and in order, or parked. It never holds up the next one.
func TestPark_ArbitraryRows(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for seed := range uint64(2) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			w := harness.New(t, harness.Config{
				DDL:    []string{`CREATE TABLE outbox (id text, topic text, payload text, headers jsonb)`},
				Stream: func(s *jetstream.StreamConfig) { s.MaxMsgSize, s.AllowBatchPublish = arbitraryLimit, seed%2 == 0 },
			})
			random := rand.New(rand.NewPCG(seed, 0))
			written := arbitraryRows(random, 300)
			relay := w.Start(fixture.Parks)
			w.Exec(`BEGIN`)
			for _, r := range written {
				w.Exec(`INSERT INTO outbox VALUES (nullif($1, ''), $2, $3, $4)`, r.id, r.topic, r.payload, r.headers)
				if random.IntN(5) == 0 {
					w.Exec(`COMMIT AND CHAIN`)
				}
			}
			w.Exec(`COMMIT`)
			w.WaitConfirmed()
			harness.Stopped(t, relay)

			parked, err := slot.Parked(t.Context(), w.Conn, slot.Config{Publication: w.Publication})
			if err != nil {
				t.Fatal(err)
			}
			messages := w.Messages()
			t.Logf("%d stored, %d ids parked", len(messages), len(parked))
			for _, r := range written {
				switch {
				case len(messages) > 0 && messages[0].Body == r.payload:
					if !r.is(w, messages[0]) {
						t.Errorf("%#v is stored as %#v", r, messages[0])
					}
					messages = messages[1:]
				case r.plain || !slices.Contains(parked, r.id):
					t.Fatalf("%#v is not stored, and is plain or not parked", r)
				}
			}
			if len(messages) > 0 {
				t.Errorf("%d messages are duplicates or out of order", len(messages))
			}
		})
	}
}
