package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/truth"
)

// history is a record and a stream in letters: a commit each, at LSNs 10, 20, ...
func history(record, stream string) ([]truth.Commit, []message) {
	var commits []truth.Commit
	for i, id := range strings.Fields(record) {
		commits = append(commits, truth.Commit{ID: id, End: pglogrepl.LSN(10 * (i + 1))})
	}
	var messages []message
	for i, id := range strings.Fields(stream) {
		messages = append(messages, message{seq: uint64(i + 1), id: id})
	}
	return commits, messages
}

func TestBalanceSeesWhatIsWrong(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		stream                             string
		lost, doubled, reordered, phantoms int
	}{
		{"a b c d", 0, 0, 0, 0},
		{"a b d", 1, 0, 0, 0},
		{"", 4, 0, 0, 0},
		{"a b a c d", 0, 1, 0, 0},
		{"a c b d", 0, 0, 1, 0},
		{"a b x c d", 0, 0, 0, 1},
		{"d a x x b", 1, 1, 2, 1},
	} {
		r := &result{}
		record, stream := history("a b c d", test.stream)
		r.balance(record, stream, nil)
		if r.Lost != test.lost || r.Doubled != test.doubled || r.Reordered != test.reordered || r.Phantoms != test.phantoms {
			t.Errorf("%q: %+v", test.stream, r)
		}
		if (r.verdict() == nil) != (test.stream == "a b c d") {
			t.Errorf("%q: verdict %v", test.stream, r.verdict())
		}
	}
}

func TestEarlySeesWhatIsWrong(t *testing.T) {
	t.Parallel()
	record, stream := history("a b c d", "a b c")
	for _, test := range []struct {
		confirmed pglogrepl.LSN
		last      uint64
		early     int
	}{
		{0, 0, 0},
		{9, 0, 0},
		{10, 1, 0},
		{10, 0, 1},
		{19, 1, 0},
		{30, 3, 0},
		{30, 2, 1},
		{35, 3, 0},
		{40, 3, 1}, // d is not stored at all
	} {
		r := &result{}
		r.early(record, stream, []sample{{confirmed: test.confirmed, last: test.last}})
		if r.ConfirmedEarly != test.early {
			t.Errorf("%+v: %d", test, r.ConfirmedEarly)
		}
	}
}

// A short run with a fresh seed: `go run ./test/chaos` is the long one.
func TestChaos(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	var stdout, stderr bytes.Buffer
	code := command(t.Context(), []string{"chaos", "--seconds", "4", "--every", "300ms", "--json", "--logs", t.TempDir()}, &stdout, &stderr)
	t.Logf("\n%s", stderr.String())
	if code != 0 {
		t.Fatalf("exit %d", code)
	}
	var r result
	if err := json.Unmarshal(stdout.Bytes(), &r); err != nil {
		t.Fatal(err)
	}
	_, err := sandbox.UsageOf(os.Getpid())
	measured := r.GoroutinesEnd > 0 && (r.RSSEnd > 0 || errors.Is(err, errors.ErrUnsupported))
	if r.Committed == 0 || r.Stored != r.Committed || len(r.Faults) == 0 || r.Seed == 0 || !measured {
		t.Errorf("%s", stdout.String())
	}
	for _, key := range []string{"committed", "stored", "lost", "doubled", "reordered", "faults", "longest_stall_seconds", "seed"} {
		if !strings.Contains(stdout.String(), `"`+key+`":`) { // people's scripts read them
			t.Errorf("no %s in %s", key, stdout.String())
		}
	}
}

// With --spare no relay's process ends.
func TestSpare(t *testing.T) {
	t.Parallel()
	for _, f := range (options{spare: true, cluster: true, foreign: true}).faults() {
		if strings.Contains(f.name, "killed") && !strings.Contains(f.name, "nats") || strings.Contains(f.name, "SIGTERM") {
			t.Errorf("%q is among them", f.name)
		}
	}
}

func TestFrozenRelayMeetsEveryServerFaultButASmartShutdown(t *testing.T) {
	t.Parallel()
	kinds, rng := faults(), rand.New(rand.NewPCG(1, 0))
	for _, kind := range kinds {
		met := map[string]bool{}
		for range 500 {
			if f := companion(rng, kind, kinds); f != nil {
				met[f.name] = true
			}
		}
		for _, f := range kinds {
			deadlock := strings.HasSuffix(kind.name, "was replaced") && f.name == "postgres stopped (smart)"
			if want := f.server && !kind.server && !deadlock; met[f.name] != want {
				t.Errorf("%q together with %q: %t, want %t", kind.name, f.name, met[f.name], want)
			}
		}
	}
}

// With a deliberate fault in the relay a run must fail, and by the right check.
func TestChaosSeesMutants(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	for _, s := range scripts() {
		t.Run(s.mutant, func(t *testing.T) {
			t.Parallel()
			var story bytes.Buffer
			r, err := wreak(t.Context(), s.options(t.TempDir()), &story)
			if err != nil {
				t.Fatalf("%v\n%s", err, story.String())
			}
			if s.count(r) == 0 || r.verdict() == nil {
				t.Errorf("nothing is %s: %v\n%s", s.check, r.verdict(), story.String())
			}
		})
	}
}

// What is found is told with the faults about that moment.
func TestVerdictNamesTheFaultsAround(t *testing.T) {
	t.Parallel()
	r := &result{began: seconds(0), struck: []struck{
		{"long over", seconds(1), seconds(2), nil},
		{"just over", seconds(8), seconds(9), nil},
		{"under way", seconds(9), seconds(30), nil},
		{"yet to come", seconds(20), seconds(21), nil},
	}}
	r.find(&r.Lost, seconds(10), "lost: %s", "a")
	got := r.verdict().Error()
	if want := "lost: a\n    at 10.0 s, around: just over (8.0-9.0 s), under way (9.0-30.0 s)\n"; !strings.Contains(got, want) {
		t.Errorf("%s\nwant %s", got, want)
	}
}

func TestChaosUsage(t *testing.T) {
	t.Parallel()
	for args, says := range map[string]string{
		"--max-age": "need --routine", "--routine --cluster": "--routine takes only", "--logins --routine": "takes only",
		"--fence x": `--fence "x"`, "--shared --single": "starves",
		"--seconds 0": "--seconds", "--mutant no-tail --relay x": "exclude each other", "--only nothing": `--only "nothing"`, "--nope": "nope", "more": `unexpected argument "more"`,
	} {
		var stdout, stderr bytes.Buffer
		code := command(t.Context(), append([]string{"chaos"}, strings.Fields(args)...), &stdout, &stderr)
		if code != exitUsage || !strings.Contains(stderr.String(), says) {
			t.Errorf("%s: exit %d, %s", args, code, stderr.String())
		}
	}
}

// The same seed means the same faults: names are unique and their order is fixed.
func TestFaultsAreFixed(t *testing.T) {
	t.Parallel()
	var first []string
	for range 3 {
		var names []string
		seen := map[string]bool{}
		for _, f := range faults() {
			if seen[f.name] {
				t.Errorf("%q twice", f.name)
			}
			seen[f.name] = true
			names = append(names, f.name)
		}
		if first == nil {
			first = names
		}
		if fmt.Sprint(names) != fmt.Sprint(first) {
			t.Errorf("%v, then %v", first, names)
		}
	}
}

// Findings of one kind leave room for others, and what is only counted hides none.
func TestEachKindIsTold(t *testing.T) {
	t.Parallel()
	r := &result{Reordered: 3 * shown}
	for range 2 * shown {
		r.find(&r.Lost, time.Time{}, "lost")
		r.find(&r.Reordered, time.Time{}, "reordered")
	}
	if len(r.wrong) != 2*shown || r.Lost != 2*shown || r.Reordered != 5*shown {
		t.Errorf("%d findings: %+v", len(r.wrong), r)
	}
}
