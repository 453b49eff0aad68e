package inbox

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// copiedFilters returns the subjects of each filter in a consumer's metadata, as in "a, a b".
func copiedFilters(t testing.TB, metadata map[string]string) string {
	t.Helper()
	var h inboxrow.History
	if text := metadata[inboxrow.CopyKey]; text != "" {
		if err := json.Unmarshal([]byte(text), &h); err != nil {
			t.Fatal(err)
		}
	}
	var filters []string
	for _, f := range h.Filters {
		filters = append(filters, strings.Join(f.Subjects, " "))
	}
	return strings.Join(filters, ", ")
}

// withHistory creates a consumer, and records its filter as a replica would.
func (m *consumerWorld) withHistory(c jetstream.ConsumerConfig) {
	m.t.Helper()
	consumer, err := m.stream.CreateConsumer(m.t.Context(), c)
	m.must(err)
	info := consumer.CachedInfo()
	h := inboxrow.History{Created: info.Created}
	observation{first: info, last: info}.addTo(&h)
	m.exec(`INSERT INTO inbox_consumers VALUES ($1, $2, $1, $3::text::jsonb)`, m.name, c.Durable, h.String())
}

func (m *consumerWorld) widen(stream jetstream.Stream, wanted ...jetstream.ConsumerConfig) error {
	_, err := ensureConsumers(m.t.Context(), m.pool, stream, wanted, recordedStart{}, (&logBuffer{}).logger())
	return err
}

func TestEachPartitionGetsACopyOfItsFilters(t *testing.T) {
	t.Parallel()
	onEachNATS(t, func(t *testing.T, server *sandbox.NATSProcess) {
		m := openConsumerWorldOn(t, server.Addr())
		before, _, err := Service{Name: "s", Subjects: []string{"{partition:2}.a"}}.consumerConfigs()
		m.must(err)
		after, _, err := Service{Name: "s", Subjects: []string{"{partition:2}.a", "{partition:2}.b"}}.consumerConfigs()
		m.must(err)
		for _, c := range before {
			m.withHistory(c)
		}
		m.must(m.widen(m.stream, after...))
		m.restartNATS(server)
		for i, c := range after {
			metadata := m.consumerConfig(c.Durable).Metadata
			if got, want := copiedFilters(t, metadata), fmt.Sprintf("%d.a, %[1]d.a %[1]d.b", i); got != want {
				t.Errorf("%s has the copy %q, want %q", c.Durable, got, want)
			}
			if metadata[outbox.PartitionsKey] != "2" {
				t.Errorf("%s has lost other metadata: %v", c.Durable, metadata)
			}
		}
	})
}

// overtaken lets another replica act just after this one has read a consumer.
type overtaken struct {
	jetstream.Stream
	other func()
}

func (s overtaken) Consumer(ctx context.Context, name string) (jetstream.Consumer, error) {
	defer s.other()
	return s.Stream.Consumer(ctx, name)
}

func TestTwoReplicasWidenAtOnce(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	for name, c := range map[string]struct{ other, filter, copied string }{
		"same":  {"b", "a b", "a, a b"},
		"other": {"c", "a b c", "a, a c, a b c"},
	} {
		config := func(subjects ...string) jetstream.ConsumerConfig { return withFilter(ConsumerConfig(name), subjects) }
		m.withHistory(config("a"))
		other := sync.OnceFunc(func() { m.must(m.widen(m.stream, config("a", c.other))) })
		m.must(m.widen(overtaken{m.stream, other}, config("a", "b")))
		have := m.consumerConfig(name)
		if filter, copied := strings.Join(filterOf(have), " "), copiedFilters(t, have.Metadata); filter != c.filter || copied != c.copied {
			t.Errorf("%s: the filter is %q, and the copy %q", name, filter, copied)
		}
	}
}

func TestWideningAndItsDatabase(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	config := func(subjects ...string) jetstream.ConsumerConfig { return withFilter(ConsumerConfig("s"), subjects) }
	m.withHistory(config("a"))
	m.breakWrites("UPDATE ON inbox_consumers", refusedCommit())
	if err := m.widen(m.stream, config("b")); err == nil || len(filterOf(m.consumerConfig("s"))) != 1 {
		t.Errorf("after a failed write, the error is %v, and the filter %q", err, filterOf(m.consumerConfig("s")))
	}
	m.mendWrites()

	// Without a history, a copy could excuse the events of a subject that was in the filter earlier.
	m.exec(`DELETE FROM inbox_consumers WHERE durable = 's' AND stream = $1`, m.name)
	m.must(m.widen(m.stream, config("b")))
	m.oldTables()
	m.must(m.widen(m.stream, config("c")))
	have := m.consumerConfig("s")
	if !slices.Equal(filterOf(have), []string{"a", "b", "c"}) || copiedFilters(t, have.Metadata) != "" {
		t.Errorf("the filter is %q, and the metadata %v", filterOf(have), have.Metadata)
	}
}

func TestCopyOfTheFiltersIsBounded(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", mostCopyBytes/3) // two of them fit
	for filters, want := range map[string]string{
		"a, a b":                   "a, a b",
		"X, X a, X a b":            "X a, X a b",
		"X a, X, X b, X a b":       "X a b", // "X b" would excuse the lost events of a
		"X a, X, X b":              "",
		"a, a X.1 X.2 X.3 X.4 X.5": "",
	} {
		var h inboxrow.History
		for filter := range strings.SplitSeq(strings.ReplaceAll(filters, "X", long), ", ") {
			h.Filters = append(h.Filters, inboxrow.Filter{Subjects: strings.Fields(filter)})
		}
		if got := strings.ReplaceAll(copiedFilters(t, withCopy(nil, h)), long, "X"); got != want {
			t.Errorf("%q becomes %q, want %q", filters, got, want)
		}
	}
}
