package commands

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/reference"
)

// oddAggregates are valid aggregates that a shell, a terminal or a parser of flags could take for something else.
var oddAggregates = []string{
	"-42", "--stream", "it's \"so\"", "a  b", "$(echo x) `y` #z", "&&", "é订单\u00a0", "\ufeff1", "a\x1b[2J\u009bb\x7f", `a\tb`, "a%20b", "*", "<b>&amp;",
}

const widerSearchHint = "run the same command with --since 1"

// searched is a stream on a server with the checklist's permissions. Commands run as the user relay, without a database.
type searched struct {
	*world
	broker *sandbox.NATS
	admin  jetstream.JetStream
	stored int
}

func newSearched(t *testing.T) *searched {
	t.Helper()
	checklist := reference.Checklist(t, nil)
	broker := sandbox.NATSWithPermissions(t, checklist)
	nc, err := nats.Connect(broker.URL(), nats.UserInfo("admin", "secret"), nats.Timeout(sandbox.Patience),
		nats.ReconnectWait(10*time.Millisecond), nats.MaxReconnects(-1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	admin, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := admin.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OUTBOX", Subjects: []string{"outbox.>"}}); err != nil {
		t.Fatal(err)
	}
	env := []string{"NATS_URL=" + broker.URL(), "NATS_USER=relay", "NATS_PASSWORD=secret"}
	return &searched{world: &world{t: t, stream: "OUTBOX", env: env}, broker: broker, admin: admin}
}

// store adds an event. Its id and its payload name its sequence.
func (s *searched) store(topic, aggregate string) {
	s.t.Helper()
	s.stored++
	_, err := s.admin.PublishMsg(s.t.Context(), &nats.Msg{
		Subject: "outbox." + topic, Data: fmt.Appendf(nil, "payload %d", s.stored),
		Header: nats.Header{outbox.HeaderMsgID: {idOf(s.stored)}, outbox.HeaderAggregateID: {aggregate}},
	})
	if err != nil {
		s.t.Fatal(err)
	}
}

// storeOrders adds three events each of the orders 41, 42 and 420, and so many of others that tail's last ten miss them.
func (s *searched) storeOrders() {
	s.t.Helper()
	for _, topic := range []string{"order.placed", "order.paid", "parcel.sent"} {
		for _, order := range []string{"order-41", "order-42", "order-420"} {
			s.store(topic, order)
		}
	}
	for range 2 * tailByDefault {
		s.store("user.seen", "user-1")
	}
}

func idOf(sequence int) string { return fmt.Sprintf("00000000-0000-4000-8000-%012d", sequence) }

// sequencesOf returns the sequences in the output of tail --json.
func sequencesOf(t *testing.T, output string) (sequences []int) {
	t.Helper()
	for line := range strings.Lines(output) {
		var e tailedJSON
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		sequences = append(sequences, int(e.Sequence))
	}
	return sequences
}

// staysText fails the test if an output has a character that a terminal would obey.
func staysText(t *testing.T, output string) {
	t.Helper()
	if strings.ContainsFunc(output, func(r rune) bool { return r != '\n' && unicode.IsControl(r) }) {
		t.Errorf("a control character in %q", output)
	}
}

func TestTailFilters(t *testing.T) {
	t.Parallel()
	s := newSearched(t)
	s.storeOrders()
	for args, want := range map[string][]int{
		"--no-follow --aggregate order-42":                                 {2, 5, 8},
		"--no-follow --aggregate order-4":                                  nil,
		"--no-follow --aggregate order-42 --since 3":                       {5, 8},
		"--no-follow --aggregate order-42 --since 1h":                      {2, 5, 8},
		"--no-follow --aggregate order-42 --since 1ns":                     nil,
		"--no-follow --aggregate order-42 --since 99":                      nil,
		"--no-follow --aggregate order-42 --limit 2":                       {2, 5},
		"--aggregate order-42 --limit 1":                                   {2},
		"--no-follow --subject-filter outbox.order.paid":                   {4, 5, 6},
		"--no-follow --subject-filter *.*.sent":                            {7, 8, 9},
		"--no-follow --subject-filter outbox.order.> --limit 4":            {1, 2, 3, 4},
		"--no-follow --subject-filter outbox.order.* --aggregate order-42": {2, 5},
		"--no-follow --subject-filter outbox.order":                        nil,
		"--no-follow --subject-filter order.paid":                          nil,
	} {
		if got := sequencesOf(t, s.must("tail --json "+args).stdout); !slices.Equal(got, want) {
			t.Errorf("%s: sequences %v, want %v", args, got, want)
		}
	}
	shows(t, s.must("tail --no-follow --aggregate order-42 --body"), idOf(2), "\n  payload 2\n", "\n  payload 8\n")
	shows(t, s.must("tail --no-follow --aggregate order-42 --body --json"), `"body":"payload 5"`)

	// A variable would hide events from each later call.
	env := append(slices.Clone(s.env), "RELAY_AGGREGATE=order-42", "RELAY_SUBJECT_FILTER=outbox.order.paid")
	if got := sequencesOf(t, relay(t, env, "tail --json --no-follow").stdout); len(got) != tailByDefault {
		t.Errorf("with variables: sequences %v", got)
	}
}

// Single requests would find the same events, but are far too slow for a large stream.
func TestTailSearchesWithAConsumerAndReadsOnlyThePayloadsOfMatches(t *testing.T) {
	t.Parallel()
	s := newSearched(t)
	const others = 300
	for range others {
		s.store("user.seen", "user-1")
	}
	s.store("order.placed", "order-42")
	requests, err := s.admin.Conn().SubscribeSync("$JS.API.STREAM.MSG.GET.OUTBOX")
	if err != nil {
		t.Fatal(err)
	}
	if err := s.admin.Conn().Flush(); err != nil {
		t.Fatal(err)
	}
	shows(t, s.must("tail --no-follow --body --aggregate order-42"), "payload 301")
	if err := s.admin.Conn().Flush(); err != nil {
		t.Fatal(err)
	}
	if n, _, err := requests.Pending(); err != nil || n == 0 || n >= others {
		t.Errorf("%d requests for single messages: %v", n, err)
	}
}

func TestTailSaysHowFarItHasSearched(t *testing.T) {
	t.Parallel()
	s := newSearched(t)
	s.storeOrders()
	for _, args := range []string{"", "--json"} {
		got := s.must("tail --no-follow --aggregate order-42 " + args)
		if !strings.Contains(got.stderr, "the last 24 hours") || strings.Count(got.stdout, "\n") != 3 {
			t.Errorf("%s: %+v", args, got)
		}
		omits(t, got, widerSearchHint)
	}
	got := s.must("tail --no-follow --aggregate order-43")
	if got.stdout != "" || !strings.Contains(got.stderr, widerSearchHint) {
		t.Errorf("without a match: %+v", got)
	}
	got = s.must("tail --no-follow --aggregate order-43 --since 1")
	shows(t, got, "no event in stream OUTBOX matches")
	omits(t, got, "24 hours", widerSearchHint)
}

// A filter that misses all subjects of the stream usually lacks their prefix, so the answer shows them.
func TestTailNamesTheSubjectsThatItsFilterMisses(t *testing.T) {
	t.Parallel()
	s := newSearched(t)
	config := jetstream.StreamConfig{Name: "OUTBOX", Subjects: []string{"outbox.>", "audit.*.v1"}}
	configure := func() {
		t.Helper()
		if _, err := s.admin.UpdateStream(t.Context(), config); err != nil {
			t.Fatal(err)
		}
	}
	configure()
	s.store("order.placed", "order-42")
	const subjects = "outbox.>, audit.*.v1"
	for _, filter := range []string{"order.placed", "order.>", "outbox", "*", "audit.*", "audit.*.v2", "audit.a.v1.>", "order.* --since 1"} {
		got := s.must("tail --no-follow --subject-filter " + filter)
		if got.stdout != "" || !strings.Contains(got.stderr, subjects) {
			t.Errorf("%s: %+v", filter, got)
		}
	}
	// An older message can have a subject that the stream has taken at that time.
	shows(t, s.must("tail --no-follow --subject-filter order.placed"), widerSearchHint)
	blamesNoSubject := func(filter string) {
		t.Helper()
		got := s.must("tail --no-follow --aggregate order-43 --subject-filter " + filter)
		shows(t, got, widerSearchHint)
		omits(t, got, subjects)
	}
	for _, filter := range []string{"outbox.order.paid", "*.order.paid", ">", "audit.a.*", "audit.>"} {
		blamesNoSubject(filter)
	}

	// A stream that rewrites subjects stores others than those that it takes.
	config.SubjectTransform = &jetstream.SubjectTransformConfig{Source: "outbox.>", Destination: "order.>"}
	configure()
	blamesNoSubject("order.placed")
}

// A printed command would have a placeholder for an aggregate that looks like a password, and would find nothing.
func TestTailSaysHowToWidenItsSearch(t *testing.T) {
	t.Parallel()
	s := newSearched(t)
	aggregates := append([]string{"user:alice@example.com"}, oddAggregates...)
	for _, aggregate := range aggregates {
		s.store("order.placed", aggregate)
		s.store("user.seen", aggregate)
	}
	const search = "tail --no-follow --since 1ns --subject-filter outbox.order.>"
	for n, aggregate := range aggregates {
		got := relay(t, s.env, search, "--aggregate", aggregate)
		staysText(t, got.stderr)
		shows(t, got, widerSearchHint)
		omits(t, got, "VALUE")
		wider := relay(t, s.env, search, "--aggregate", aggregate, "--since", "1")
		if strings.Count(wider.stdout, "\n") != 1 || !strings.Contains(wider.stdout, idOf(2*n+1)) {
			t.Errorf("%q: %+v", aggregate, wider)
		}
	}
}

// The server looks for a filter's next match under a lock that each write needs, so that delivery would stop.
func TestTailGivesTheServerNoFilter(t *testing.T) {
	t.Parallel()
	for name, others := range map[string]int{"single requests": 3, "a consumer": 300} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSearched(t)
			for range others {
				s.store("user.seen", "user-1")
			}
			s.store("order.placed", "order-42")
			requests, err := s.admin.Conn().SubscribeSync("$JS.API.>")
			if err != nil {
				t.Fatal(err)
			}
			if err := s.admin.Conn().Flush(); err != nil {
				t.Fatal(err)
			}
			shows(t, s.must("tail --no-follow --subject-filter outbox.order.*"), idOf(others+1))
			if err := s.admin.Conn().Flush(); err != nil {
				t.Fatal(err)
			}
			count, _, err := requests.Pending()
			if err != nil || count == 0 {
				t.Fatalf("%d requests: %v", count, err)
			}
			for range count {
				request, err := requests.NextMsg(sandbox.Patience)
				if err != nil {
					t.Fatal(err)
				}
				if text := request.Subject + " " + string(request.Data); strings.Contains(text, "outbox.order") {
					t.Errorf("the server got the filter: %s", text)
				}
			}
		})
	}
}

// nextCommand returns the rest of the line that tells what to type next.
func nextCommand(t *testing.T, output string) string {
	t.Helper()
	_, rest, found := strings.Cut(output, "  next: ")
	if !found {
		t.Fatalf("no next command in:\n%s", output)
	}
	line, _, _ := strings.Cut(rest, "\n")
	return line
}

// After its search tail follows the stream with the same filters, and shows no event twice, even after an outage.
func TestTailFollowsWithItsFilters(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newSearched(t)
	s.storeOrders()
	old := s.start("tail", "--json", "--body", "--aggregate", "order-42", "--subject-filter", "outbox.order.*")
	old.waitFor(t, old.out, `"payload 5"`)
	fresh := s.start("tail", "--json", "--aggregate", "order-43")
	fresh.waitFor(t, fresh.log, widerSearchHint)
	s.broker.Stop()
	if err := s.broker.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	sandbox.WaitFor(t, time.Minute, "the stream is back", func() (bool, error) {
		_, err := s.admin.Stream(t.Context(), "OUTBOX")
		return err == nil, err
	})
	s.store("parcel.lost", "order-42")
	s.store("order.placed", "order-43")
	s.store("order.cancelled", "order-42")
	old.waitFor(t, old.out, `"payload 32"`)
	fresh.waitFor(t, fresh.out, idOf(31))
	for follower, want := range map[*background][]int{old: {2, 5, 32}, fresh: {31}} {
		code := follower.stop()
		if got := sequencesOf(t, follower.out.String()); code != exitOK || !slices.Equal(got, want) {
			t.Errorf("exit %d, sequences %v, want %v: %s", code, got, want, follower.log)
		}
	}
}

func TestTailRefusesAFilterThatIsNoSubject(t *testing.T) {
	t.Parallel()
	for _, filter := range []string{"", "a..b", ".a", "a.", "a b", "a\r\nPUB b", "a.>.b", "a\xff", strings.Repeat("a", 5000)} {
		got := relay(t, nowhere, "tail --subject-filter", filter)
		if got.code != exitUsage || !strings.HasPrefix(got.stderr, "relay: --subject-filter") {
			t.Errorf("%q: %+v", filter, got)
		}
	}
}

func TestTailWarnsOfWhatOnlyLooksLikeAFilter(t *testing.T) {
	t.Parallel()
	s := newSearched(t)
	s.storeOrders()
	got := s.must("tail --no-follow --subject outbox.order.paid")
	if !strings.Contains(got.stderr, "no filter") || strings.Count(got.stdout, "\n") != tailByDefault {
		t.Errorf("%+v", got)
	}
	shows(t, relay(t, s.env, "tail --no-follow --subject outbox.order.*"), "no filter", "--subject-filter")
	shows(t, s.must("tail --no-follow --subject-filter outbox.order*"), "a whole word")
	omits(t, s.must("tail --no-follow --subject outbox.{topic}"), "WARN")
	omits(t, relay(t, append(s.env, "RELAY_SUBJECT=outbox.all"), "tail --no-follow"), "WARN")
}
