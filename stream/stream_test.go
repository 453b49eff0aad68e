package stream

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
)

func TestCreateStream(t *testing.T) {
	t.Parallel()
	srv := sandbox.NATSServer(t, &server.Options{JetStream: true})
	nc := dial(t, ConnConfig{URL: srv.ClientURL()})
	opts := Options{Name: "OUTBOX", SubjectTemplate: "outbox.{topic}"}

	if _, err := Inspect(t.Context(), nc, "", "OUTBOX"); !errors.Is(err, ErrStreamMissing) {
		t.Fatalf("before there is one: %v", err)
	}
	created, made, diff, err := Create(t.Context(), nc, "", opts)
	if err != nil || !created || len(diff) > 0 {
		t.Fatalf("created %v, diff %v, err %v", created, diff, err)
	}
	want := State{
		Name: "OUTBOX", Subjects: []string{"outbox.>"}, Storage: "file", Retention: "limits", Discard: "new", Replicas: 1,
		DuplicateWindow: 2 * time.Minute, MaxMsgs: -1, MaxBytes: -1, MaxMsgSize: -1, MaxMsgsPerSubject: -1,
		AllowBatched: true, AllowAtomic: true, AllowDirect: true, APILevel: 5, ServerVersion: server.VERSION,
	}
	got := made
	got.Created = time.Time{}
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("the new stream (-want +got):\n%s", d)
	}
	if problems := made.Findings("outbox.{topic}").From(finding.Warn); len(problems) > 0 {
		t.Errorf("a stream of our own has problems: %v", problems)
	}

	created, again, diff, err := Create(t.Context(), nc, "", opts)
	if err != nil || created || len(diff) > 0 || !again.Created.Equal(made.Created) {
		t.Errorf("the second time: created %v, diff %v, err %v", created, diff, err)
	}
	_, _, _, err = Create(t.Context(), nc, "", Options{Name: "SECOND", SubjectTemplate: "outbox.{topic}"})
	if err == nil || !strings.Contains(err.Error(), "another stream listens to outbox.>") || !strings.Contains(finding.Fix(err), "nats stream ls --subject 'outbox.>'") {
		t.Errorf("a second stream for the same subjects: %v, fix %s", err, finding.Fix(err))
	}
	opts.Replicas, opts.MaxAge, opts.DuplicateWindow, opts.SubjectTemplate = 3, time.Hour, time.Minute, "other.{topic}"
	_, _, diff, err = Create(t.Context(), nc, "", opts)
	wantDiff := []string{
		"subjects: is outbox.>, want other.>", "replicas: is 1, want 3", "max age: is none, want 1h0m0s",
		"duplicate window: is 2m0s, want 1m0s",
	}
	if d := cmp.Diff(wantDiff, diff); err != nil || d != "" {
		t.Errorf("another wish (err %v, -want +got):\n%s", err, d)
	}

	if _, err := nc.Request("outbox.order.created", []byte("{}"), 5*time.Second); err != nil {
		t.Fatal(err)
	}
	after, err := Inspect(t.Context(), nc, "", "OUTBOX")
	if err != nil || after.LastSeq != 1 || after.FirstSeq != 1 || after.Messages != 1 ||
		after.LastTime.IsZero() || after.Bytes == 0 {
		t.Errorf("after one message: %+v, %v", after, err)
	}
}

func TestCreateStreamShortAge(t *testing.T) {
	t.Parallel()
	srv := sandbox.NATSServer(t, &server.Options{JetStream: true})
	nc := dial(t, ConnConfig{URL: srv.ClientURL()})
	opts := Options{Name: "SHORT", SubjectTemplate: "a.b.{topic}", MaxAge: time.Minute}
	created, s, _, err := Create(t.Context(), nc, "", opts)
	if err != nil || !created || s.DuplicateWindow != time.Minute || s.MaxAge != time.Minute {
		t.Fatalf("created %v, %+v, %v", created, s, err)
	}
	if _, _, diff, err := Create(t.Context(), nc, "", opts); err != nil || len(diff) > 0 {
		t.Errorf("the second time: %v, %v", diff, err)
	}
}

func TestStreamSubjects(t *testing.T) {
	t.Parallel()
	for template, want := range map[string]string{
		"outbox.{topic}": "outbox.>", "outbox.": "outbox.>", "a.b.{topic}.x": "a.b.>", "a.b-{topic}": "a.>", "events.all": "events.all",
		"{topic}": "", "x-{topic}": "", "": "", ".{topic}": "",
	} {
		got, err := Options{SubjectTemplate: template}.Subjects()
		if (want == "") != errors.Is(err, ErrSubjectPrefix) {
			t.Errorf("%q: %v", template, err)
		}
		if want != "" && (len(got) != 1 || got[0] != want) {
			t.Errorf("%q: got %v, want %s", template, got, want)
		}
	}
}

func TestSubjectCoverage(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		filter, pattern string
		covers, touches bool
	}{
		{"outbox.>", "outbox.>", true, true},
		{">", "outbox.>", true, true},
		{"*.>", "outbox.>", true, true},
		{"outbox.*", "outbox.>", false, true},
		{"outbox.order.>", "outbox.>", false, true},
		{"outbox", "outbox.>", false, false},
		{"other.>", "outbox.>", false, false},
		{"events.*", "events.all", true, true},
		{"events.all", "events.all", true, true},
		{"events", "events.all", false, false},
	} {
		if got := Covered([]string{"zzz", c.filter}, c.pattern); got != c.covers {
			t.Errorf("Covered(%s, %s) = %v", c.filter, c.pattern, got)
		}
		if got := touched([]string{"zzz", c.filter}, c.pattern); got != c.touches {
			t.Errorf("touched(%s, %s) = %v", c.filter, c.pattern, got)
		}
	}
}

func TestStreamFindings(t *testing.T) {
	t.Parallel()
	srv := sandbox.NATSServer(t, &server.Options{JetStream: true})
	nc := dial(t, ConnConfig{URL: srv.ClientURL()})
	for i, c := range []struct {
		config string
		code   finding.Code
		level  finding.Level
	}{
		{`"subjects":["p0.>"],"no_ack":true`, "stream_no_ack", finding.Fail},
		{`"subjects":["p1.>"],"storage":"memory"`, "stream_memory", finding.Warn},
		{`"subjects":["p2.>"],"retention":"workqueue"`, "stream_retention", finding.Warn},
		{`"subjects":["p3.>"],"retention":"interest"`, "stream_retention", finding.Warn},
		{`"subjects":["p4.>"],"max_msgs":10,"discard":"old"`, "stream_discard_old", finding.Warn},
		{`"subjects":["p5.>"],"duplicate_window":1000000000`, "stream_duplicate_window", finding.Warn},
		{`"subjects":["p6.>"],"subject_transform":{"src":"p6.>","dest":"q6.>"}`, "stream_subject_transform", finding.Warn},
		{`"subjects":["p7.>"],"sources":[{"name":"P0"}]`, "stream_sources", finding.Warn},
		{`"mirror":{"name":"P0"}`, "stream_mirror", finding.Fail},
		{`"subjects":["elsewhere.>"]`, "stream_subjects", finding.Fail},
		{`"subjects":["p10.*"]`, "stream_subjects_partial", finding.Warn},
		{`"subjects":["p11.>"],"persist_mode":"async"`, "stream_persist_async", finding.Fail},
		{`"subjects":["p12.>"],"allow_msg_ttl":true`, "stream_msg_ttl", finding.Warn},
		{`"subjects":["p13.>"],"allow_msg_counter":true,"discard":"old"`, "stream_counter", finding.Fail},
		{`"subjects":["p14.>"],"allow_batched":false`, "stream_not_batched", finding.Warn},
		{`"subjects":["p15.>"],"sealed":true`, "stream_sealed", finding.Fail},
	} {
		name := fmt.Sprintf("P%d", i)
		config := fmt.Sprintf(`{"name":%q,%s,"num_replicas":1`, name, c.config)
		for key, value := range map[string]string{
			"storage": `"file"`, "discard": `"new"`, "retention": `"limits"`, "max_msgs": "-1", "max_bytes": "-1",
			"duplicate_window": "120000000000", "allow_batched": "true",
		} {
			mirror := strings.Contains(c.config, `"mirror"`) && (key == "duplicate_window" || key == "allow_batched")
			if !strings.Contains(c.config, `"`+key+`"`) && !mirror {
				config += fmt.Sprintf(`,%q:%s`, key, value)
			}
		}
		makeStream(t, nc, name, config+"}")
		s, err := Inspect(t.Context(), nc, "", name)
		if err != nil {
			t.Fatal(err)
		}
		var found bool
		for _, p := range s.Findings(fmt.Sprintf("p%d.{topic}", i)) {
			found = found || (p.Code == c.code && p.Level == c.level && strings.Contains(p.Text, name))
		}
		if !found {
			t.Errorf("%s: no %s among %+v", c.config, c.code, s.Findings(fmt.Sprintf("p%d.{topic}", i)))
		}
	}
}

// makeStream sends the request of the JetStream API itself. It makes a sealed stream in two steps.
func makeStream(t *testing.T, nc *nats.Conn, name, config string) {
	t.Helper()
	steps := []string{"CREATE", config}
	if strings.Contains(config, `"sealed":true`) {
		steps = []string{"CREATE", strings.Replace(config, `"sealed":true,`, "", 1), "UPDATE", config}
	}
	for i := 0; i < len(steps); i += 2 {
		answer, err := nc.Request("$JS.API.STREAM."+steps[i]+"."+name, []byte(steps[i+1]), 5*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(answer.Data), `"error"`) {
			t.Fatalf("%s: %s", config, answer.Data)
		}
	}
}

func TestInspectStreamErrors(t *testing.T) {
	t.Parallel()
	off := dial(t, ConnConfig{URL: sandbox.NATSServer(t, &server.Options{}).ClientURL()})
	if _, err := Inspect(t.Context(), off, "", "OUTBOX"); !errors.Is(err, ErrNoJetStream) {
		t.Errorf("JetStream off: %v", err)
	}
	eventsOnly := &server.Permissions{Publish: &server.SubjectPermission{Allow: []string{"outbox.>"}}}
	on := sandbox.NATSServer(t, &server.Options{JetStream: true, JetStreamDomain: "hub", Users: []*server.User{
		{Username: "all", Password: "p"},
		{Username: "mute", Password: "p", Permissions: eventsOnly},
	}})
	all := dial(t, ConnConfig{URL: on.ClientURL(), User: "all", Password: "p"})
	if _, err := Inspect(t.Context(), all, "other", "OUTBOX"); !errors.Is(err, ErrNoJetStream) {
		t.Errorf("an unknown domain: %v", err)
	}
	created, _, _, err := Create(t.Context(), all, "hub", Options{Name: "OUTBOX", SubjectTemplate: "outbox.{topic}"})
	if err != nil || !created {
		t.Errorf("create in a domain: %v", err)
	}
	mute := dial(t, ConnConfig{URL: on.ClientURL(), User: "mute", Password: "p"})
	if _, err := Inspect(t.Context(), mute, "", "OUTBOX"); !errors.Is(err, ErrNoPermission) {
		t.Errorf("no permission: %v", err)
	}
}

// A cluster between two leaders drops a request, and a busy one answers late: a request that only reads is repeated,
// and any answer counts. A request that changes something is sent once.
func TestAskAgain(t *testing.T) {
	t.Parallel()
	bare := dial(t, ConnConfig{URL: sandbox.NATSServer(t, &server.Options{}).ClientURL()})
	var mu sync.Mutex
	asked := map[string]int{}
	var first *nats.Msg
	_, err := bare.Subscribe("$JS.API.>", func(m *nats.Msg) {
		mu.Lock()
		defer mu.Unlock()
		asked[m.Subject]++
		switch {
		case asked[m.Subject] == 1:
			first = m
		case strings.HasSuffix(m.Subject, ".DROPPED"):
			_ = m.Respond([]byte(`{"config":{"name":"DROPPED"},"state":{"last_seq":7}}`))
		case asked[m.Subject] == 3:
			_ = first.Respond([]byte(`{"config":{"name":"LATE"},"state":{"last_seq":7}}`))
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"DROPPED", "LATE"} {
		stream, err := Inspect(t.Context(), bare, "", name)
		if err != nil || stream.Name != name || stream.LastSeq != 7 {
			t.Errorf("%+v, %v", stream, err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*askEvery)
	defer cancel()
	err = apiRequest(ctx, bare, "", "STREAM.CREATE.OUTBOX", nil, &struct{}{})
	mu.Lock()
	defer mu.Unlock()
	if !errors.Is(err, context.DeadlineExceeded) || asked["$JS.API.STREAM.CREATE.OUTBOX"] != 1 {
		t.Errorf("create: %v, %v", err, asked)
	}
}

// An earlier refusal on the connection does not count as a refusal of this request.
func TestOldRefusal(t *testing.T) {
	t.Parallel()
	s := sandbox.NATSServer(t, &server.Options{Users: []*server.User{
		{Username: "u", Password: "p", Permissions: &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"secret"}}}},
	}})
	nc := dial(t, ConnConfig{URL: s.ClientURL(), User: "u", Password: "p"})
	if err := errors.Join(nc.Publish("secret", nil), nc.Flush()); err != nil {
		t.Fatal(err)
	}
	if _, err := nc.Subscribe("$JS.API.>", func(*nats.Msg) {}); err != nil { // never answers
		t.Fatal(err)
	}
	for !errors.Is(nc.LastError(), nats.ErrPermissionViolation) {
		if err := nc.FlushWithContext(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := Inspect(ctx, nc, "", "OUTBOX"); errors.Is(err, ErrNoPermission) || !errors.Is(err, context.DeadlineExceeded) {
		t.Error(err)
	}
}
