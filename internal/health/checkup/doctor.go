package checkup

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// The servers that a check is about.
const (
	onPostgres = "postgresql"
	onNATS     = "nats"
)

// DoctorReport is the answer of doctor. Its keys are stable.
type DoctorReport struct {
	Verdict string        `json:"verdict"` // ok, or broken if a check failed
	Checks  []DoctorCheck `json:"checks"`

	NotChecked []string `json:"not_checked,omitempty"` // only with --production: the parts of the checklist that doctor cannot see

	fixes           human.Fixes // adds the flags to each fix, and makes all relay setup among them the same line
	production      bool        // the checks include those of the production checklist
	missesChecklist bool        // they do not, and the checklist would add a finding or raise its level
	guessed         Guessed     // the heading leaves those names out
	jobSubjectFix   string      // what gives relay the subjects of the job that it replaces; "" if it has them
}

// DoctorCheck is a finding about one of the servers.
type DoctorCheck struct {
	Server string `json:"server"` // postgresql or nats
	finding.Finding
}

// DoctorOptions describe the installation that the operator wants.
type DoctorOptions struct {
	Retention     time.Duration // of the outbox's rows; 0: not known
	CheckFunction bool          // the tables' constraints are to call a function
	Leader        setup.Leader  // as stored
	HasLed        bool          // a leader has stored its options, so Leader is known
	NeverLed      bool          // a set-up is stored, and no relay has led with it
	Production    bool          // judge by the production checklist, too
	Guessed       Guessed
}

// Examine runs relay doctor: it gathers the answers of both servers, and then adds the checks of PostgreSQL and those
// of NATS to the report. It returns an error if PostgreSQL could not be asked; the report is valid in any case.
func Examine(ctx context.Context, c servers.Config, o DoctorOptions) (*DoctorReport, error) {
	s := inspectServers(ctx, c, o.Guessed)
	defer s.close(ctx)
	pg, postgresErr := s.examinePostgres(ctx)
	nats := s.examineNATS(ctx, outbox.Origin{Slot: c.Slot.Slot, System: cmp.Or(pg.SystemID, pg.ReplicationSystemID)})
	nats.ConfirmDelay = o.Leader.ConfirmDelay

	report := &DoctorReport{Verdict: VerdictOK, fixes: human.Fixes{Complete: c.Typed}, guessed: s.guessed}
	if postgresErr != nil {
		report.add(onPostgres, finding.Of("connection", postgresErr))
	} else {
		nats.Restore = s.restoreLostStream(ctx)
		report.addPostgres(ctx, s, &pg, nats, o)
	}
	report.add(onNATS, report.preferJobSubjects(nats.Findings())...)
	report.add(onNATS, s.checkConsumersKnown(ctx, nats)...)
	if nats.ConnectErr == nil {
		report.add(onNATS, judgePayload(nats, pg, postgresErr)...)
	}
	report.add(onNATS, nats.JudgeRetention(o.Retention)...)

	facts := checklistFacts{cfg: s.Slot, stream: nats.Stream}
	if postgresErr == nil && len(pg.Facts) > 0 { // the server's answers come with a table's, which a standby is not asked for
		facts.pg = &pg
	}
	if o.HasLed {
		facts.leader = &o.Leader
	}
	if o.Production {
		report.applyChecklist(facts)
	} else {
		report.missesChecklist = slices.ContainsFunc(facts.judge(), report.lacks)
	}
	return report, postgresErr
}

// addPostgres runs the checks of a PostgreSQL that has answered, and adds their findings. It sets pg.RepairsFailover,
// and checkTables can replace pg's facts about the tables.
func (r *DoctorReport) addPostgres(ctx context.Context, s *inspection, pg *Postgres, nats NATS, o DoctorOptions) {
	var connection finding.List
	connection.OK("connection", "%s as %s", pg.Where, pg.Role)
	r.add(onPostgres, connection...)
	r.add(onPostgres, encryption(pg.TLS, pg.Address, "add sslmode=verify-full and sslrootcert to --database-url"))

	// The automatic repair is checked early and reported late: checkTables needs RepairsFailover to judge the slot.
	repair, heals := s.checkHealing(ctx, pg)
	repair = append(repair, s.checkRepairPath(ctx, !o.Leader.NoSweep)...)
	pg.RepairsFailover = heals && o.Leader.RepairLostSlot

	r.fixes.Setup = s.seen.ForgottenSlot(s.Slot) // then the stream only seems to be missing, too
	tables := r.checkTables(ctx, s, pg, nats, o)
	r.add(onPostgres, s.withFailedRepair(tables)...)
	r.add(onPostgres, s.checkPartitions(ctx, o)...)
	others := slices.Concat(
		s.checkExposure(ctx), s.checkState(ctx, pg), s.checkEvidence(ctx, pg.CommitTimestamps), repair,
		s.checkNextEvent(ctx))
	r.add(onPostgres, others...)
}

// add appends findings about a server to the report.
func (r *DoctorReport) add(server string, findings ...finding.Finding) {
	for _, f := range findings {
		r.insert(len(r.Checks), DoctorCheck{server, f})
	}
}

// insert puts a check into the report at an index, at the level that it has for doctor, and with the flags of this
// invocation in its fix. A failure makes the verdict broken.
func (r *DoctorReport) insert(at int, check DoctorCheck) {
	check.Finding = diagnosis.Prerequisites.Weigh(check.Finding)
	if check.Level == finding.Fail {
		r.Verdict = VerdictBroken
	}
	check.Fix = r.fixes.Of(check.Fix)
	r.Checks = slices.Insert(r.Checks, at, check)
}

// judgePayload compares the payloads in PostgreSQL with the limits of NATS, or says why it cannot.
func judgePayload(nats NATS, pg Postgres, postgresErr error) (l finding.List) {
	why := ""
	switch sample, err := pg.payloads(); {
	case postgresErr != nil:
		why = "PostgreSQL could not be asked"
	case err != nil:
		why = slot.Explain(err).Error()
	case sample == nil:
		why = "there is no table with payloads that this role may read"
	case sample.Whole && sample.Rows == 0:
		return nats.JudgePayload(0, "the table")
	case sample.Whole:
		return nats.JudgePayload(sample.LargestBytes, human.Plural(int(sample.Rows), "row", "rows"))
	default:
		return nats.JudgePayload(sample.LargestBytes, "a sample of "+human.Plural(int(sample.Rows), "row", "rows"))
	}
	l.Unknown("payload", "not checked: %s", why)
	return l
}
