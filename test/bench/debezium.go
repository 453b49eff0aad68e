package main

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/relay/relay/internal/sandbox"
)

// measureDebezium drains the same WAL with relay and with Debezium Server, on loopback and at the last round-trip time.
// It needs Java 21 or later:
//
//	mvn dependency:copy -Dartifact=io.debezium:debezium-server-dist:3.6.1.Final:tar.gz -DoutputDirectory=.
//	tar -xzf debezium-server-dist-3.6.1.Final.tar.gz
//	go run ./test/bench --parts debezium --debezium debezium-server
func measureDebezium(ctx context.Context, s *servers, cfg config) (*table, error) {
	release, err := debeziumRelease(cfg.debezium)
	if err != nil {
		return nil, err
	}
	cfg = cfg.third()
	cfg.turns, cfg.rtts = 1, cfg.rtts[max(0, len(cfg.rtts)-1):]
	var setups []setup
	for _, d := range cfg.distances() {
		setups = append(setups, setup{label: "Debezium, " + d.label, rtt: d.rtt, debezium: true}, setup{label: "relay, " + d.label, rtt: d.rtt})
	}
	t := &table{
		Caption: release + "; " + cfg.backlogText(),
		columns: []column{{"events/s", onlyJSON}, {"of Debezium", 1}, {"CPU µs", 0}, {"peak MiB", 0}},
	}
	all, err := compare(ctx, s, cfg, setups...)
	for i, d := range all {
		t.add(setups[i].label, d.rate, d.rate/all[i-i%2].rate, d.relay, d.rss)
	}
	return t, err
}

// debeziumRelease returns the name and version of the Debezium Server in a folder.
func debeziumRelease(folder string) (string, error) {
	const prefix, suffix = "debezium-server-dist-", "-runner.jar"
	jars, _ := fs.Glob(os.DirFS(folder), prefix+"*"+suffix) // the pattern is valid
	if len(jars) != 1 {
		return "", fmt.Errorf("--debezium: %s is no unpacked debezium-server-dist", folder)
	}
	return "Debezium Server " + strings.TrimSuffix(strings.TrimPrefix(jars[0], prefix), suffix), nil
}

// startDebezium sets only what makes Debezium do relay's work: read the lane's slot, and publish bare payloads with a
// Nats-Msg-Id. Batching, queues and the JVM keep their defaults, unless tuning has further properties.
func (l *lane) startDebezium(ctx context.Context, tuning ...string) (err error) {
	db := l.conn.Config()
	env := []string{"QUARKUS_HTTP_HOST=127.0.0.1", "QUARKUS_HTTP_PORT=0", "DEBEZIUM_SOURCE_DATABASE_PASSWORD=" + db.Password, "BENCH_NATS=" + l.via}
	properties := []string{
		"sink.type=nats-jetstream",
		"sink.nats-jetstream.url=${BENCH_NATS}",
		"source.connector.class=io.debezium.connector.postgresql.PostgresConnector",
		"source.offset.storage=org.apache.kafka.connect.storage.MemoryOffsetBackingStore",
		"source.database.hostname=" + db.Host,
		"source.database.port=" + fmt.Sprint(db.Port),
		"source.database.user=" + db.User,
		"source.database.dbname=" + db.Database,
		"source.plugin.name=pgoutput",
		"source.slot.name=" + l.name,
		"source.publication.name=" + l.name,
		"source.publication.autocreate.mode=disabled",
		"source.snapshot.mode=no_data",
		"source.topic.prefix=" + l.name,
		"source.table.include.list=public.outbox",
		"format.schemas.enable=false",
		"transforms=outbox",
		"transforms.outbox.type=io.debezium.transforms.outbox.EventRouter",
		"transforms.outbox.route.by.field=topic",
		"transforms.outbox.route.topic.replacement=" + l.name + ".$1",
		"transforms.outbox.table.field.event.key=aggregate_id",
		"transforms.outbox.table.fields.additional.placement=id:header:Nats-Msg-Id",
	}
	properties = append(properties, tuning...)
	if db.TLSConfig == nil { // its driver would prefer TLS
		properties = append(properties, "source.database.sslmode=disable")
	}
	l.relay, err = sandbox.StartProcess(ctx, sandbox.ProcessConfig{
		Path: "bash", Args: []string{"run.sh"}, Dir: l.cfg.debezium,
		Env: append(env, "DEBEZIUM_OPTS=-Ddebezium."+strings.Join(properties, " -Ddebezium.")),
	})
	return err
}
