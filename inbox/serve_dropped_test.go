package inbox

import (
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

const droppedError = `level=ERROR msg="the service has created processed_events although the JetStream consumer has acks`

func TestServeReportsDroppedTablesAndGoesOn(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	m := openConsumerWorld(t)
	for i, c := range []struct {
		start   string
		prepare func()
		errors  int
	}{
		{"the first start", m.dropTables, 0},
		{"a restart", func() {}, 0},
		{"an upgrade", func() { m.exec(`DROP TABLE inbox_replicas`) }, 0},
		{"the start after the drop", m.dropTables, 1},
	} {
		c.prepare()
		r := m.serve(Service{})
		m.publishNumbered(i, 4)
		m.expect(i+1, 4)
		m.must(r.stop())
		if got := r.log.count(droppedError); got != c.errors {
			t.Errorf("%s logs the error %d times, want %d", c.start, got, c.errors)
		}
	}
}

func TestAcksOfAFasterReplicaAreNoSignOfDroppedTables(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	m := openConsumerWorld(t)
	m.dropTables()
	m.must(m.stream.DeleteConsumer(t.Context(), m.name))
	m.publishMany(1, 1)
	m.must(m.natsProxy.Refuse(t.Context(), true))
	slow := m.serve(Service{})
	slow.log.wait(t, "created the inbox's tables")
	m.serve(Service{NATSURL: m.nc.ConnectedUrl()}).log.wait(t, "the consumer is ready")
	m.expect(1, 1)
	m.must(m.natsProxy.Refuse(t.Context(), false))
	slow.log.wait(t, "the consumer is ready")
	if slow.log.count(droppedError) > 0 {
		t.Error("a first deployment reports dropped tables")
	}
}
