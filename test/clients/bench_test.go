package clients

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// workload is a backlog, and the service that drains it.
type workload struct {
	name                  string
	service               program
	replicas, concurrency int
	workMillis, events    int
	partitions            int
	clustered             bool // three NATS servers
	distant               bool // each round trip to a server takes a millisecond more
}

func benchServices(b *testing.B) map[string]program {
	return map[string]program{"python": python(b, "testdata/service.py"), "typescript": typescript(b, "testdata/service.mts")}
}

// BenchmarkRates drains each workload in turns, and reports the medians in events a second:
// TMPDIR=/var/tmp go test ./test/clients -run '^$' -bench Rates -benchtime 3x
func BenchmarkRates(b *testing.B) {
	for language, service := range benchServices(b) {
		b.Run(language, func(b *testing.B) {
			compare(b, []workload{
				{name: "empty,1x1", service: service, replicas: 1, concurrency: 1, events: 1500},
				{name: "50ms,1x8", service: service, replicas: 1, concurrency: 8, workMillis: 50, events: 640},
				{name: "cluster,empty,1x1", service: service, replicas: 1, concurrency: 1, events: 640, clustered: true},
				{name: "cluster,200ms,1x1", service: service, replicas: 1, concurrency: 1, workMillis: 200, events: 16, clustered: true},
				{name: "cluster,200ms,1x8", service: service, replicas: 1, concurrency: 8, workMillis: 200, events: 192, clustered: true},
				{name: "cluster,200ms,3x8", service: service, replicas: 3, concurrency: 8, workMillis: 200, events: 576, clustered: true},
				{name: "cluster,50ms,1x32", service: service, replicas: 1, concurrency: 32, workMillis: 50, events: 768, clustered: true},
			})
		})
	}
}

// BenchmarkPartitions compares partitions with concurrency, and with more partitions:
// TMPDIR=/var/tmp go test ./test/clients -run '^$' -bench Partitions -benchtime 5x -timeout 1h
func BenchmarkPartitions(b *testing.B) {
	for language, service := range benchServices(b) {
		b.Run(language, func(b *testing.B) {
			loads := []workload{
				{name: "1ms,concurrency8", concurrency: 8, events: 320, distant: true},
				{name: "1ms,8", concurrency: 1, partitions: 8, events: 1280, distant: true},
				{name: "1ms,64", concurrency: 1, partitions: 64, events: 2560, distant: true},
				{name: "cluster,8", concurrency: 1, partitions: 8, events: 1280, clustered: true},
				{name: "200ms,8", concurrency: 1, partitions: 8, workMillis: 200, events: 128},
				{name: "200ms,32", concurrency: 1, partitions: 32, workMillis: 200, events: 512},
			}
			for i := range loads {
				loads[i].service = service
				loads[i].replicas = 1
			}
			compare(b, loads)
		})
	}
}

// BenchmarkDefault shows what the guards cost a service without concurrency, against the first release of the packages:
// TMPDIR=/var/tmp go test ./test/clients -run '^$' -bench Default -benchtime 15x
func BenchmarkDefault(b *testing.B) {
	first := unpackPackages(b, "0.14.0")
	released := map[string]program{"python": first.python(b), "typescript": first.typescript(b)}
	for language, service := range benchServices(b) {
		b.Run(language, func(b *testing.B) {
			compare(b, []workload{
				{name: "present", service: service, replicas: 1, concurrency: 1, events: 1500},
				{name: "first", service: released[language], replicas: 1, concurrency: 1, events: 1500},
			})
		})
	}
}

func compare(b *testing.B, workloads []workload) {
	servers := startBenchServers(b, "on")
	rates := map[string][]float64{}
	for b.Loop() {
		for _, load := range workloads {
			rates[load.name] = append(rates[load.name], servers.drain(b, load, func(*sandbox.Process) {}))
		}
	}
	for name, turns := range rates {
		slices.Sort(turns)
		b.ReportMetric(turns[len(turns)/2], name)
		b.Logf("%s: %.1f", name, turns)
	}
}

// BenchmarkMemory logs the resident memory after each tenth of 50 000 events:
// go test ./test/clients -run '^$' -bench Memory -benchtime 1x -timeout 1h
func BenchmarkMemory(b *testing.B) {
	for language, service := range benchServices(b) {
		for _, load := range []workload{
			{name: "concurrency", service: service, replicas: 1, concurrency: 8, events: 50_000},
			{name: "partitions", service: service, replicas: 1, concurrency: 1, partitions: 8, events: 50_000},
		} {
			b.Run(language+","+load.name, func(b *testing.B) {
				var mebibytes []int64
				startBenchServers(b, "off").drain(b, load, func(replica *sandbox.Process) {
					usage, err := replica.Usage()
					sandbox.Require(b, err)
					mebibytes = append(mebibytes, usage.RSSBytes>>20)
				})
				b.Log("MiB:", mebibytes)
			})
		}
	}
}

type benchServers struct {
	pg      *sandbox.Postgres
	cluster *sandbox.NATSCluster
}

func startBenchServers(b *testing.B, fsync string) benchServers {
	pg, err := sandbox.StartPostgres(b.Context(), sandbox.PostgresConfig{Settings: map[string]string{"fsync": fsync}})
	sandbox.Require(b, err)
	b.Cleanup(func() { _ = pg.Close() })
	cluster, err := sandbox.StartNATSCluster(b.Context(), sandbox.NATSConfig{})
	sandbox.Require(b, err)
	b.Cleanup(func() { _ = cluster.Close() })
	return benchServers{pg, cluster}
}

// drain returns the events a second from the first effect to the last.
func (s benchServers) drain(b *testing.B, load workload, eachTenth func(*sandbox.Process)) (rate float64) {
	w := s.backlog(b, load)
	defer func() { sandbox.Require(b, w.JS.DeleteStream(b.Context(), w.StreamName)) }() // each turn has the default name
	env := []string{
		"CONSUMER=shipping", (&site{partitions: load.partitions}).withTemplates("SUBJECTS=>"),
		"DATABASE_URL=" + w.Database, "NATS_URL=" + w.NC.ConnectedUrl(),
		fmt.Sprint("CONCURRENCY=", load.concurrency),
	}
	if load.distant {
		w.PGProxy.Delay(time.Millisecond / 2)
		w.NATSProxy.Delay(time.Millisecond / 2)
		database := strings.Replace(w.Database, s.pg.Addr(), w.PGProxy.Addr(), 1)
		env = append(env, "DATABASE_URL="+database, "NATS_URL=nats://"+w.NATSProxy.Addr())
	}
	if load.workMillis > 0 {
		env = append(env, fmt.Sprint("WORK_MS=", load.workMillis))
	}
	var replica *sandbox.Process
	for range load.replicas {
		replica = load.service.start(b, env...)
		defer replica.Close()
	}
	for tenth := 1; tenth <= 10; tenth++ {
		sandbox.WaitFor(b, 10*harness.Limit, "the events have their effects", func() (done bool, err error) {
			err = w.Conn.QueryRow(b.Context(), `SELECT last_value >= $1 FROM effects_n_seq`, load.events*tenth/10).Scan(&done)
			return done, err
		})
		eachTenth(replica)
	}
	// The first effect of each loop has taken its time before the clock starts.
	const rateSQL = `SELECT (count(*) - $1) / extract(epoch FROM max(at) - min(at))::float8 FROM effects`
	sandbox.Require(b, w.Conn.QueryRow(b.Context(), rateSQL, load.replicas*max(load.concurrency, load.partitions)).Scan(&rate))
	return rate
}

// backlog stores the events. Each aggregate has four, which lie 16 messages apart. With partitions, each
// partition gets the same number of events, so that all loops are busy until the end.
func (s benchServers) backlog(b *testing.B, load workload) *harness.World {
	const timed = `ALTER TABLE effects ADD at timestamptz DEFAULT clock_timestamp()`
	config := harness.Config{Postgres: s.pg, DDL: []string{ownTables, timed}, NoSlot: true, StreamName: "OUTBOX"}
	if load.clustered {
		config.NATSURL = s.cluster.URL()
		config.NATSAddr = s.cluster.Nodes()[0].Addr()
		config.Stream = func(c *jetstream.StreamConfig) { c.Replicas = 3 }
	}
	w := harness.New(b, config)
	for i, id := range fixture.EventIDs(1, load.events) {
		m := event(id)
		m.Subject = w.Subject("order.placed")
		m.Header.Set(outbox.HeaderAggregateID, fmt.Sprint(i/64, i%16))
		if load.partitions > 0 {
			m.Subject = w.Subject(fmt.Sprint(i%load.partitions, ".order.placed"))
			m.Header.Set(outbox.HeaderAggregateID, fmt.Sprint(i/(4*load.partitions), i%load.partitions))
		}
		_, err := w.JS.PublishMsg(b.Context(), m)
		sandbox.Require(b, err)
	}
	return w
}
