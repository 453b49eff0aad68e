package manual

import (
	"flag"
	"regexp"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/sqlfix"
	"github.com/relay/relay/internal/text/typed"
)

// faultsOf lists the warnings and failures among doctor's checks, as in "fail role_superuser, warn retention_off".
func faultsOf(checks []doctorCheck) string {
	var faults []string
	for _, check := range checks {
		if check.Status != "unknown" {
			faults = append(faults, check.Status+" "+check.Code)
		}
	}
	return strings.Join(faults, ", ")
}

func (p *production) productionFaults() string {
	p.t.Helper()
	return faultsOf(p.complaints("--production"))
}

// doctorFinds checks that doctor --production names exactly these faults, and returns their checks. It also checks the
// exit code, and that doctor without the flag fails nothing, and names the flag exactly if it finds less.
func (p *production) doctorFinds(want string) []doctorCheck {
	p.t.Helper()
	checks := p.complaints("--production")
	if got := faultsOf(checks); got != want {
		p.t.Fatalf("doctor --production finds %q, want %q", got, want)
	}
	wantCode := 0
	if strings.Contains(want, "fail ") {
		wantCode = 3
	}
	if code, _ := p.run("relay doctor --production"); code != wantCode {
		p.t.Errorf("doctor --production exits with %d, want %d", code, wantCode)
	}
	findsLess := faultsOf(p.complaints()) != want
	if namesFlag := strings.HasSuffix(p.succeeds("relay doctor"), "\n  relay doctor --production\n"); namesFlag != findsLess {
		p.t.Errorf("doctor finds less without the flag: %t; it ends by naming the flag: %t", findsLess, namesFlag)
	}
	return checks
}

var (
	fixNamesFlag = regexp.MustCompile(`(?:^add|let relay run with) (--\S+ \w+)`)
	fixNamesRole = regexp.MustCompile(`put the role "(\w+)" into the database URL`)
)

// applyFix does what the lines of a fix say, and chooses a value for each placeholder. It passes over other sentences.
func (p *production) applyFix(fix string) {
	p.t.Helper()
	fix = strings.NewReplacer("--max-bytes SIZE", "--max-bytes 64MiB", "PASSWORD '...'", "PASSWORD 'secret'").Replace(fix)
	for _, line := range human.Lines(fix) {
		relayFlag := fixNamesFlag.FindStringSubmatch(line)
		role := fixNamesRole.FindStringSubmatch(line)
		switch {
		case human.IsSQL(line):
			p.pasteSQL(line)
		case strings.HasPrefix(line, "nats "):
			p.pasteStreamEdit(line)
		case human.Typed(line):
			p.succeeds(line)
		case relayFlag != nil:
			p.runLine += " " + relayFlag[1]
			p.restartRelays()
		case role != nil:
			p.setenv("DATABASE_URL", shopURL(p.pg, role[1]))
			p.restartRelays()
		}
	}
}

func (p *production) restartRelays() {
	p.t.Helper()
	p.stopRelays()
	p.startRelays()
}

// pasteSQL runs a line's statements one by one, as psql does: as the administrator, unless it asks for a superuser.
func (p *production) pasteSQL(line string) {
	p.t.Helper()
	sql, note, _ := strings.Cut(line, "  -- ")
	url := p.adminURL(p.pg, "shop")
	if strings.Contains(note, sqlfix.AsSuperuser) {
		url = p.pg.URL("shop")
	}
	p.execAt(url, strings.Split(sql, "; ")...)
	if strings.Contains(note, "restart the server") {
		p.stopRelays()
		p.restartPostgres()
		p.startRelays()
	}
}

// pasteStreamEdit stands in for the nats command, which the tests do not have. An unknown flag fails the test.
func (p *production) pasteStreamEdit(line string) {
	p.t.Helper()
	command, _, _ := strings.Cut(line, "#")
	arguments, isEdit := strings.CutPrefix(command, "nats stream edit OUTBOX ")
	if !isEdit {
		p.t.Fatalf("the fix does not edit the stream: %s", line)
	}
	cfg := p.stream().CachedInfo().Config
	flags := flag.NewFlagSet("nats stream edit", flag.ContinueOnError)
	flags.IntVar(&cfg.Replicas, "replicas", cfg.Replicas, "")
	flags.BoolVar(&cfg.AllowBatchPublish, "allow-fast", cfg.AllowBatchPublish, "")
	flags.Func("discard", "", func(policy string) error { return cfg.Discard.UnmarshalJSON([]byte(`"` + policy + `"`)) })
	flags.Func("max-age", "", func(age string) (err error) {
		cfg.MaxAge, err = typed.Duration(age)
		return err
	})
	flags.Func("max-bytes", "", func(size string) error { return setMaxBytes(&cfg, size) })
	p.must(flags.Parse(strings.Fields(arguments)))
	_, err := p.js.UpdateStream(p.t.Context(), cfg)
	p.must(err)
}

func setMaxBytes(cfg *jetstream.StreamConfig, size string) error {
	if size == "-1" {
		cfg.MaxBytes = -1
		return nil
	}
	bytes, err := typed.Size(size)
	cfg.MaxBytes = int64(bytes)
	return err
}
