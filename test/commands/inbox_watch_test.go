package commands

import (
	"encoding/json"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/internal/sandbox"
)

// watching is a running relay inbox watch.
type watching struct {
	*background
	t   *testing.T
	url string
}

func (w *world) startWatcher(flags ...string) *watching {
	w.t.Helper()
	b := w.start(append([]string{"inbox", "watch", "--log-format=json"}, flags...)...)
	b.waitFor(w.t, b.log, `"url":`)
	return &watching{background: b, t: w.t, url: regexp.MustCompile(`"url":"(.*?)"`).FindStringSubmatch(b.log.String())[1]}
}

func (w *watching) metrics() string {
	w.t.Helper()
	return fetch(w.t, w.url+"/metrics")
}

func (w *watching) awaitSeries(pattern string) {
	w.t.Helper()
	sandbox.WaitFor(w.t, time.Minute, pattern, func() (bool, error) {
		body := w.metrics()
		return regexp.MustCompile(`(?m)^` + pattern + `$`).MatchString(body), textError(body + w.log.String())
	})
}

// expectNoLoss waits for a complete check of a service that begins after the call. No round may have counted a loss.
func (w *watching) expectNoLoss(service string) {
	w.t.Helper()
	of := `\{consumer="` + service + `".*`
	checked := regexp.MustCompile(`inbox_checked_timestamp_seconds` + of)
	rounds := map[string]bool{}
	sandbox.WaitFor(w.t, time.Minute, "a whole round has passed", func() (bool, error) {
		if series := checked.FindString(w.metrics()); series != "" {
			rounds[series] = true
		}
		return len(rounds) > 2, textError(w.log.String())
	})
	w.awaitSeries(`inbox_unchecked_messages` + of + ` 0`)
	omits(w.t, result{stderr: w.log.String()}, "effects_lost")
}

func TestWatcherLeadsFromALossToItsCure(t *testing.T) {
	t.Parallel()
	b := newBilling(newWorld(t), sandbox.Database(t), inbox.ConsumerConfig("billing"))
	b.name = `it's $billing`
	b.startRelay()
	b.serve("")
	b.exec(threeEvents)
	b.expect("", exitOK, effectCounts{effects.Handled: 3})
	watcher := b.startWatcher("--listen=127.0.0.1:0")
	watcher.waitFor(t, watcher.log, "checked: no effect is lost")

	_, err := b.pool.Exec(t.Context(), `DELETE FROM processed_events; DELETE FROM effects`)
	b.check(err)
	watcher.awaitSeries(`inbox_lost_effects.* 3`)
	var warning struct{ Fix string }
	b.check(json.Unmarshal([]byte(regexp.MustCompile(`.*effects_lost.*`).FindString(watcher.log.String())), &warning))
	_, command, _ := strings.Cut(warning.Fix, "\n")
	verified := relay(t, b.env, "", shellArguments(t, "CONSUMER_DATABASE_URL='"+b.pool.Config().ConnString()+"'; "+command)...)
	paste(t, b.env, printed(t, verified, "relay inbox redeliver"))
	watcher.awaitSeries(`inbox_lost_effects.* 0`)
	b.expect("", exitOK, effectCounts{effects.Handled: 3})
	b.expectOnce(3)
	if code := watcher.stop(); code != exitOK {
		t.Errorf("exit %d: %s", code, watcher.log)
	}
	omits(t, result{stderr: watcher.log.String()}, "watcher_blind", sandbox.PG(t).Password())
}

func TestWatcherIgnoresTheVariablesOfOtherCommands(t *testing.T) {
	t.Parallel()
	b := newBilling(newWorld(t), sandbox.Database(t), inbox.ConsumerConfig("billing"))
	b.serve("")
	producer, err := url.Parse(b.database)
	b.check(err)
	proxy, err := sandbox.StartProxy(t.Context(), producer.Host)
	b.check(err)
	t.Cleanup(func() { _ = proxy.Close() })
	var asked atomic.Bool
	proxy.OnPg(func(sandbox.PgMessage) sandbox.Action {
		asked.Store(true)
		return sandbox.Forward
	})
	producer.Host = proxy.Addr()
	b.env = append(b.without("RELAY_STREAM"), "DATABASE_URL="+producer.String(),
		"RELAY_LISTEN=no address", "RELAY_CONSUMER=other", "RELAY_INBOX_WATCH_LISTEN=127.0.0.1:0")
	b.startWatcher().expectNoLoss("billing")
	if asked.Load() {
		t.Error("the watcher has connected to the producer's database")
	}
}

func TestWatcherRefusesADatabaseWithoutAnInbox(t *testing.T) {
	t.Parallel()
	env := []string{"RELAY_INBOX_URL=" + sandbox.Database(t), "NATS_URL=" + sandbox.JetStream(t).URL()}
	for format, want := range map[string]string{"text": "relay: cannot read the inbox", "json": `"exit_code":1`} {
		got := relay(t, env, "inbox watch --listen= --log-format="+format)
		shows(t, got, want, "processed_events", "search_path")
		if got.code != exitFailed {
			t.Errorf("%+v", got)
		}
	}
}

// The service is not of package inbox, so nothing registers its streams. NATS allows a comma in a stream's name.
func TestWatcherTakesSeveralStreams(t *testing.T) {
	t.Parallel()
	b := newBilling(newWorld(t), sandbox.Database(t), inbox.ConsumerConfig("billing"))
	second := b.stream + ",PAY"
	_, err := b.js().CreateStream(t.Context(), jetstream.StreamConfig{Name: second})
	b.check(err)
	b.env = append(b.without("RELAY_STREAM"), "RELAY_STREAM="+second)
	for flags, want := range map[string][]string{
		"":                     {second},
		"--stream " + b.stream: {b.stream},
		"--stream " + second + " --stream " + b.stream + " --stream " + second: {b.stream, second},
	} {
		watcher := b.startWatcher(append(strings.Fields(flags), "--listen=127.0.0.1:0")...)
		watcher.awaitSeries(`inbox_watcher_blind\{stream=".+"\} 0`)
		var watched []string
		for _, series := range regexp.MustCompile(`inbox_watcher_blind\{stream="(.+)"\}`).FindAllStringSubmatch(watcher.metrics(), -1) {
			watched = append(watched, series[1])
		}
		slices.Sort(watched)
		if !slices.Equal(watched, want) {
			t.Errorf("%q: it watches %q, want %q", flags, watched, want)
		}
		watcher.stop()
	}
}

func TestWatcherChecksEachStreamsName(t *testing.T) {
	t.Parallel()
	got := relay(t, nil, "inbox watch --stream a.b --stream PAY")
	shows(t, got, "--stream", "a.b", "want a name without")
	if got.code != exitUsage {
		t.Errorf("%+v", got)
	}
}

func TestWatcherWarnsOfThePasswordCommand(t *testing.T) {
	t.Parallel()
	for source, got := range map[string]result{
		"--database-password-command":     relay(t, nil, "inbox watch --database-password-command hunter2"),
		"RELAY_DATABASE_PASSWORD_COMMAND": relay(t, []string{"RELAY_DATABASE_PASSWORD_COMMAND=hunter2"}, "inbox watch"),
	} {
		shows(t, got, "setting_ambiguous", source, "passfile")
		omits(t, got, "hunter2")
	}
	omits(t, relay(t, nil, "inbox watch"), "setting_ambiguous")
}
