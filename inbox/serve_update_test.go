package inbox

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// onEachNATS runs a test on a server of its own: the embedded version, and each older one that is available.
func onEachNATS(t *testing.T, test func(*testing.T, *sandbox.NATSProcess)) {
	for _, binary := range append([]string{""}, sandbox.NATSBinaries()...) {
		name := "embedded"
		if binary != "" {
			name = filepath.Base(filepath.Dir(binary))
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server, err := sandbox.StartNATSProcess(t.Context(), sandbox.NATSConfig{Binary: binary})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = server.Close() })
			test(t, server)
		})
	}
}

func (m *consumerWorld) restartNATS(server *sandbox.NATSProcess) {
	m.t.Helper()
	m.must(server.Stop(m.t.Context()))
	m.must(server.Start(m.t.Context()))
	sandbox.WaitFor(m.t, limit, "the client has reconnected", func() (bool, error) {
		return m.nc.Stats().Reconnects > 0, nil
	})
}

// A restarted server answers each consumer's first update with the consumer's former settings.
func TestFirstUpdateAfterARestartOfNATS(t *testing.T) {
	t.Parallel()
	onEachNATS(t, func(t *testing.T, server *sandbox.NATSProcess) {
		m := openConsumerWorldOn(t, server.Addr())
		config := func(name, filter string) jetstream.ConsumerConfig {
			return withFilter(ConsumerConfig(name), strings.Fields(filter))
		}
		deferred := config("deferred", "")
		deferred.Metadata = map[string]string{filterPendingKey: "*.a *.b"}
		for _, c := range []jetstream.ConsumerConfig{
			config("second", "*.a"), config("third", "*.a *.b"), config("wider", "*.a.x"), deferred,
		} {
			_, err := m.stream.CreateConsumer(t.Context(), c)
			m.must(err)
		}
		m.restartNATS(server)

		wanted := []jetstream.ConsumerConfig{
			config("second", "*.a *.b"), config("third", "*.a *.b *.c"), config("wider", "*.a.*"), config("deferred", "*.a *.b"),
		}
		consumers, err := ensureConsumers(t.Context(), m.pool, m.stream, wanted, recordedStart{}, (&logBuffer{}).logger())
		m.must(err)
		for i, want := range wanted {
			if got := subjectsOf(consumers[i].CachedInfo()); !slices.Equal(got, filterOf(want)) {
				t.Errorf("%s has the filter %q, want %q", want.Durable, got, filterOf(want))
			}
		}
	})
}
