package commands

import (
	"context"
	"encoding/json"
	"errors"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"unicode"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
)

// A dead event of a running service is listed, and retried from the terminal.
func TestInboxRetry(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.exec(inbox.DDL())
	consumer, err := w.js().CreateConsumer(t.Context(), w.stream, inbox.ConsumerConfig("billing"))
	if err != nil {
		t.Fatal(err)
	}
	pool, err := pgxpool.New(t.Context(), w.database)
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	var mended atomic.Bool
	ctx, stop := context.WithCancel(sandbox.Patient(t))
	ended := make(chan error, 1)
	go func() {
		ended <- inbox.Run(ctx, inbox.Config{
			Consumer: consumer, DB: pool, Name: "billing", Log: sandbox.Logger(t), Handle: func(context.Context, pgx.Tx, inbox.Message) error {
				if !mended.Load() {
					return errors.Join(errors.New("no such customer"), inbox.ErrPermanent)
				}
				return nil
			},
		})
	}()
	defer func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()
	w.startRelay()
	w.exec(`INSERT INTO outbox (id, topic, payload) VALUES ('0192f3a1-7c0e-7b1c-9d4e-000000000001', 'order.created', '{}')`)
	dead := func(says string) {
		t.Helper()
		sandbox.WaitFor(t, 60*time.Second, "relay inbox dead says "+says, func() (bool, error) {
			got := relay(t, w.env, "inbox dead --consumer billing --inbox-url "+w.database)
			return got.code == exitOK && strings.Contains(got.stdout, says), errors.New(got.stdout + got.stderr)
		})
	}
	dead("1 attempt, ")
	dead("    no such customer\n")
	mended.Store(true)
	if got := relay(t, w.env, "inbox retry --consumer billing --event other --inbox-url "+w.database); got.code != exitFailed ||
		!strings.Contains(got.stderr, "no such event is dead") || !strings.Contains(got.stderr, "relay inbox dead --consumer billing") {
		t.Errorf("%+v", got)
	}
	if got := relay(t, w.env, "inbox retry --all --consumer billing --inbox-url "+w.database); got.code != exitOK || !strings.Contains(got.stdout, "a retry of 1 event") {
		t.Errorf("%+v", got)
	}
	dead("consumer billing has no dead events")
	if got := relay(t, w.env, "inbox dead --json --consumer billing --inbox-url "+w.database); got.stdout != "[]\n" {
		t.Errorf("%+v", got)
	}
	for args, says := range map[string]string{
		"inbox dead --consumer x":                            "--inbox-url: is missing",
		"inbox retry --consumer x --inbox-url " + w.database: "either --event",
	} {
		if got := relay(t, w.env, args); got.code != exitUsage || !strings.Contains(got.stderr, says) {
			t.Errorf("relay %s: %+v", args, got)
		}
	}
}

// Without a name each consumer is listed. No stored text controls the terminal, and the printed command works when
// pasted.
func TestInboxOfAllConsumers(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	url := sandbox.Database(t)
	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	_, err = conn.Exec(t.Context(), inbox.DDL()+`
		INSERT INTO inbox_dead SELECT x, x, 'S', 1, x, '{}', '', x, 1 FROM (VALUES (E'a\x1b]0;T\x07\u009b2Jb')) v (x);
		INSERT INTO inbox_dead SELECT 'mail', n, 'S', n, 's', '{}', '', 'r', 1, '2020-01-01' FROM generate_series(1, 3) n`)
	if err != nil {
		t.Fatal(err)
	}
	run := func(args string, more ...string) string {
		t.Helper()
		got := relay(t, []string{"RELAY_INBOX_URL=" + url}, args, more...)
		if got.code != exitOK || strings.ContainsFunc(got.stdout, func(r rune) bool { return r != '\n' && unicode.IsControl(r) }) {
			t.Fatalf("%s: %#v", args, got)
		}
		return got.stdout
	}
	list, line, _ := strings.Cut(run("inbox dead --limit 1"), "next: relay ")
	if !strings.Contains(list, "consumer mail:\n") || strings.Count(list, "1 attempt") != 2 {
		t.Errorf("want one event of each consumer:\n%s", list)
	}
	for args, want := range map[string]int{"--limit 1": 1, "--limit 2 --consumer mail": 1, "--limit 3": 0} {
		if text := run("inbox dead " + args); strings.Count(text, "raise --limit") != want {
			t.Errorf("%s: want %d notes of more events:\n%s", args, want, text)
		}
	}
	if text := run("inbox dead --limit 2 --consumer mail --json"); strings.Count(text, "event_id") != 2 {
		t.Errorf("want two events:\n%s", text)
	}
	if text := run("inbox dead --consumer mial"); !strings.Contains(text, "consumers that have some: a") || !strings.Contains(text, ", mail\n") {
		t.Errorf("want the other consumers:\n%s", text)
	}
	words, err := exec.CommandContext(t.Context(), "sh", "-c", `printf '%s\n' `+line).Output()
	if err != nil {
		t.Fatal(err)
	}
	run(string(words))
	var dead []struct {
		Consumer   string `json:"consumer"`
		RetryAsked bool   `json:"retry_asked"`
	}
	if err := json.Unmarshal([]byte(run("inbox dead --json")), &dead); err != nil || len(dead) != 4 ||
		dead[0].Consumer != "a\x1b]0;T\a\u009b2Jb" || !dead[0].RetryAsked || dead[1].RetryAsked {
		t.Errorf("%#v, %v", dead, err)
	}
	for consumer, want := range map[string][]string{"mail": {"1", "2", "3"}, "no\x1bne": nil} {
		var got map[string][]string
		err := json.Unmarshal([]byte(run("inbox retry --all --json --consumer", consumer)), &got)
		if slices.Sort(got["retry_asked"]); err != nil || !slices.Equal(got["retry_asked"], want) {
			t.Errorf("%q: %v, %v", consumer, got, err)
		}
		if text := run("inbox dead --consumer", consumer); strings.Count(text, "a retry is asked for") != len(want) {
			t.Error(text)
		}
	}
}
