package manual

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// omitting returns the edit of a reader who overlooks some texts of the checklist.
func omitting(t *testing.T, texts ...string) func(page string) string {
	return func(page string) string {
		t.Helper()
		for _, text := range texts {
			if !strings.Contains(page, text) {
				t.Fatalf("the checklist does not have %q", text)
			}
			page = strings.ReplaceAll(page, text, "")
		}
		return page
	}
}

const (
	walLimitStep   = "ALTER SYSTEM SET max_slot_wal_keep_size = '20GB';\n"
	streamSizeStep = ` --max-bytes "64MB"`
)

func runAsSuperuser(p *production) { p.setenv("DATABASE_URL", p.pg.URL("shop")) }

// doctor --production names the one step that a reader has left out, and its fix completes the set-up.
func TestDoctorFindsAnOmittedStep(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		costly  bool
		cluster bool
		omit    []string            // from the page
		depart  func(p *production) // before the relays start
		want    string
		says    string // in the finding's text
		begins  string // the fix
	}{
		"relay's credentials": {costly: true, depart: runAsSuperuser, want: "fail role_superuser", begins: `the role "relay" exists`},
		"relay's role": {
			depart: func(p *production) {
				p.exec("DROP OWNED BY relay; DROP ROLE relay")
				runAsSuperuser(p)
			},
			want: "fail role_superuser", begins: `CREATE ROLE "relay"`,
		},
		"a superuser named relay": {
			costly: true,
			depart: func(p *production) { p.exec("ALTER ROLE relay SUPERUSER") },
			want:   "fail role_superuser", begins: `CREATE ROLE "limited_relay"`,
		},
		"the limit on the WAL": {costly: true, omit: []string{walLimitStep}, want: "fail wal_keep_unlimited"},
		"commit timestamps": {
			costly: true,
			omit:   []string{"ALTER SYSTEM SET track_commit_timestamp = on;\n"},
			want:   "warn commit_timestamps_off", says: "a column sequence",
		},
		"the stream's age": {omit: []string{" --max-age 7d"}, want: "fail stream_age_unlimited", begins: "this deletes"},
		"the stream's size": {
			costly: true,
			omit:   []string{streamSizeStep},
			depart: func(p *production) { // as nats stream add leaves it
				cfg := p.stream().CachedInfo().Config
				cfg.Discard = jetstream.DiscardOld
				_, err := p.js.UpdateStream(p.t.Context(), cfg)
				p.must(err)
				p.succeeds("relay stream accept")
			},
			want: "fail stream_size_unlimited", begins: "a SIZE below what the stream holds",
		},
		"the stream's size in a cluster": {costly: true, cluster: true, omit: []string{streamSizeStep}, want: "fail stream_size_unlimited"},
		"the third replica": {
			costly:  true,
			cluster: true,
			depart: func(p *production) {
				cfg := p.stream().CachedInfo().Config
				cfg.Replicas = 2
				_, err := p.js.UpdateStream(p.t.Context(), cfg)
				p.must(err)
				p.succeeds("relay stream accept")
			},
			want: "warn stream_replicas", says: "2 replicas",
		},
		"the automatic repair": {omit: []string{" --on-slot-lost repair"}, want: "fail automatic_repair_off"},
		"retention": {
			costly: true,
			omit:   []string{" --retention 72h"},
			want:   "warn retention_off", says: "scheduled relay outbox prune", begins: "this deletes",
		},
		"the privilege to delete": {
			costly: true,
			depart: func(p *production) { p.exec("REVOKE DELETE ON outbox FROM relay") },
			want:   "warn retention_off", says: "may not delete rows",
		},
		"the confirm delay": {
			costly: true,
			omit:   []string{" --confirm-delay 130s"},
			want:   "warn stream_replicas", says: "sync_interval: always",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name == "the stream's age" {
				sandbox.Raced(t)
			} else {
				sandbox.Long(t)
			}
			if c.costly {
				sandbox.Full(t)
			}
			p := prepareByChecklist(t, checklist{cluster: c.cluster, edit: omitting(t, c.omit...)})
			if c.depart != nil {
				c.depart(p)
			}
			p.startRelays()

			found := p.doctorFinds(c.want)[0]
			harness.Says(t, "the finding", found.Text, c.says)
			if !strings.HasPrefix(found.Fix, c.begins) {
				t.Errorf("the fix does not begin with %q:\n%s", c.begins, found.Fix)
			}
			p.applyFix(found.Fix)
			p.isComplete()
		})
	}
}

// An operator may run doctor with the checklist's URL, although the relays have another.
func TestDoctorFindsALeaderThatIsASuperuser(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p := prepareByChecklist(t, checklist{})
	ordinary := p.env
	runAsSuperuser(p)
	p.startRelays()
	p.env = ordinary
	found := p.doctorFinds("fail role_superuser")[0]
	harness.Says(t, "the finding", found.Text, "the leader has connected as the superuser")
	p.applyFix(found.Fix)
	p.isComplete()
}

// isComplete checks that the relays deliver, and that neither doctor nor status has anything to report.
func (p *production) isComplete() {
	p.t.Helper()
	stored := p.stream().CachedInfo().State.LastSeq
	p.asApp(`INSERT INTO outbox (topic, payload) VALUES ('order.placed', '{}')`)
	sandbox.WaitFor(p.t, harness.Limit, "the event is stored", func() (bool, error) {
		return p.stream().CachedInfo().State.LastSeq > stored, nil
	})
	p.doctorFinds("")
	sandbox.WaitFor(p.t, harness.Limit, "status has no warning", func() (bool, error) {
		code, report := p.run("relay status --json")
		return code == 0 && !strings.Contains(report, `"warn"`), nil
	})
}

// Some providers do not offer the setting, so there its absence stays a warning.
func TestDoctorOnlyWarnsOfUnlimitedWALAtAProvider(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p := prepareByChecklist(t, checklist{edit: omitting(t, walLimitStep)})
	p.exec("CREATE ROLE azure_pg_admin")
	p.startRelays()
	found := p.doctorFinds("warn wal_keep_unlimited")[0]
	harness.Says(t, "the finding", found.Text+found.Fix, "doctor cannot see", "#a-bound-on-the-wal-without-the-setting")
}

// Without a leader's record doctor neither fails nor passes the flags, but says that it has not checked them.
func TestDoctorBeforeTheFirstLeader(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p := prepareByChecklist(t, checklist{cluster: true})
	p.doctorFinds("")
	report := p.succeeds("relay doctor --production")
	harness.Says(t, "doctor", report, "  - the leader's flags: no relay has led yet")
	if strings.Contains(report, "the last leader") {
		t.Error("doctor judges a leader's flags")
	}
	harness.Says(t, "the JSON", p.succeeds("relay doctor --production --json"), `"not_checked"`, "no relay has led yet")

	p.setenv("RELAY_PRODUCTION", "true") // the flag has no variable
	if report := p.succeeds("relay doctor --json"); strings.Contains(report, "not_checked") {
		t.Errorf("without the flag, the JSON has a new key:\n%s", report)
	}
}

// A reader with an older cluster is told to upgrade, and is never told to limit the stream's size before that.
func TestDoctorOnAnOlderCluster(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	if len(sandbox.NATSBinaries()) == 0 {
		t.Skip("RELAY_TEST_NATS_SERVERS names no older server")
	}
	for i, binary := range sandbox.NATSBinaries() {
		t.Run(sandbox.NATSName(binary), func(t *testing.T) {
			t.Parallel()
			if i > 0 {
				sandbox.Full(t)
			}
			p := prepareByChecklist(t, checklist{cluster: true, natsBinary: binary})
			p.startRelays()
			if p.js.Conn().ConnectedServerVersion() >= "2.14" {
				p.isComplete()
				return
			}

			const drift = "the replicas drift apart"
			harness.Says(t, "doctor", fmt.Sprint(p.complaints()), "warn nats_version", drift)
			stalls := "" // an ordinary warning, which keeps its level
			if p.js.Conn().ConnectedServerVersion() < "2.12" {
				stalls = "warn nats_version, "
			}
			found := p.doctorFinds(stalls + "fail nats_version")
			p.applyFix(found[len(found)-1].Fix) // what it advises until the upgrade
			if report := fmt.Sprint(p.complaints()); strings.Contains(report, drift) {
				t.Errorf("doctor warns of a stream without a limit: %s", report)
			}
			for _, check := range p.doctorFinds(stalls + "fail stream_size_unlimited, fail nats_version") {
				if !strings.Contains(check.Fix, "upgrade every server") || strings.Contains(check.Fix, "nats stream edit") {
					t.Errorf("the fix of %s is:\n%s", check.Code, check.Fix)
				}
			}

			p.upgradeNATS()
			for _, check := range p.doctorFinds("warn stream_not_batched, fail stream_size_unlimited") {
				p.applyFix(check.Fix)
			}
			p.isComplete()
		})
	}
}

// upgradeNATS restarts each server of the cluster as the embedded version.
func (p *production) upgradeNATS() {
	p.t.Helper()
	p.stopRelays()
	for _, node := range p.cluster.Nodes() {
		p.must(node.Upgrade(p.t.Context()))
	}
	harness.AwaitCluster(p.t, p.cluster.URL())
	sandbox.WaitFor(p.t, harness.Limit, "the stream has a leader", func() (bool, error) {
		stream, err := p.js.Stream(p.t.Context(), "OUTBOX")
		return err == nil && stream.CachedInfo().Cluster.Leader != "", err
	})
	p.startRelays()
}
