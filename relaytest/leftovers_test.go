package relaytest_test

import (
	"bufio"
	"fmt"
	"io"
	"os"
	osexec "os/exec"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/pipeline"
	"github.com/relay/relay/stream"
)

const victimEnv = "RELAY_TEST_VICTIM" // the database's URL, that of NATS, and the stream

func TestKilledTestBlocksNoLaterOne(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	configOf := func(text string) pipeline.Config {
		words := strings.Fields(text)
		return pipeline.Config{DatabaseURL: words[0], NATS: stream.ConnConfig{URL: words[1]}, Stream: words[2], Subject: words[2] + ".{topic}"}
	}
	if text := os.Getenv(victimEnv); text != "" {
		start(t, configOf(text)).Published(t)
		if _, err := fmt.Fprintln(os.Stdout, "running"); err != nil {
			t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, os.Stdin) // until it is killed
		return
	}
	text := sandbox.Database(t) + " " + sandbox.JetStream(t).URL() + " " + sandbox.Name(t)
	config := configOf(text)
	victim := osexec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$") //nolint:gosec // this test's own binary
	victim.Env = append(os.Environ(), victimEnv+"="+text)
	if _, err := victim.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	out, err := victim.StdoutPipe()
	if err == nil {
		err = victim.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	if line, err := bufio.NewReader(out).ReadString('\n'); line != "running\n" {
		t.Fatalf("%q, %v", line, err)
	}
	fails(t, "it exists", func(t testing.TB) { start(t, config) })
	db := connect(t, config.DatabaseURL)
	const ofSlots = " FROM pg_replication_slots WHERE database = current_database()"
	var left string
	if err := db.QueryRow(t.Context(), "SELECT slot_name"+ofSlots).Scan(&left); err != nil {
		t.Fatal(err)
	}
	if err := victim.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = victim.Wait()
	sandbox.WaitFor(t, time.Minute, "PostgreSQL drops slot and publication", func() (bool, error) {
		return exec(t, db, "SELECT"+ofSlots+" UNION ALL SELECT FROM pg_publication") == 0, nil
	})
	// A server that stops with the test keeps them.
	exec(t, db, "CREATE PUBLICATION "+left)
	exec(t, db, "SELECT pg_create_logical_replication_slot('"+left+"', 'pgoutput')")

	relay := start(t, config)
	exec(t, db, `INSERT INTO outbox (topic, payload) VALUES ('a', '{}')`)
	if published := relay.Published(t); len(published) != 1 {
		t.Errorf("%d messages", len(published))
	}
	if n := exec(t, db, "SELECT"+ofSlots+" AND slot_name = '"+left+"' UNION ALL SELECT FROM pg_publication WHERE pubname = '"+left+"'"); n != 0 {
		t.Errorf("%d objects of the killed test are left", n)
	}
}
