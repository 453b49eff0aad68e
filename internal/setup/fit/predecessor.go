package fit

import (
	"cmp"
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// Published is a message of another publisher, which may be the job that relay is to replace.
type Published struct {
	Sequence    uint64
	ID, Subject string
	Body        []byte
	Renamed     bool // the stream may have changed the subject, so the publisher's is not known
}

// Comparison is the result of [ComparePredecessor].
type Comparison struct {
	Findings   finding.List
	Command    string // has the flags that match the job's messages; "" if there are no better ones
	SubjectFix string // what gives relay the job's subjects; "" if they do not differ
}

// ComparePredecessor warns of what relay would do differently, with cfg.Layout, from the job that has published the
// tables so far. given is the layout of the operator's own flags. messages are the stream's last ones, the newest
// first. A table that cannot be read gets no finding: [Examine] reports that.
func ComparePredecessor(
	ctx context.Context, conn *pgx.Conn, cfg slot.Config, given outbox.Layout, seen servers.Observation, messages []Published,
) (c Comparison) {
	tables := existing(cfg, seen.State)
	for _, t := range tables {
		if unreadable(t) != nil {
			continue
		}
		c.Findings = append(c.Findings, notDue(ctx, conn, t)...)
		j := &job{sample: &sample{Table: t, conn: conn}, layout: cfg.Layout}
		if err := j.findRows(ctx, messages); err != nil {
			c.Findings.Unknown("body", "the stream's last messages were not compared with the rows of %s: %s", t.Name, err)
		}
		if len(j.pairs) == 0 {
			continue
		}
		matching := cfg.Layout
		if len(tables) == 1 { // one table's messages do not show which flags suit the others
			matching = j.matchingLayout(ctx)
		}
		if p := (proposal{given: cfg.Layout, layout: matching}); p.changed() {
			c.Command = matchingCommand(cfg, seen, proposal{given: given, layout: matching})
		}
		c.subject(j, matching)
		c.id(j, matching)
		c.body(j, matching)
	}
	return c
}

// matchingCommand returns a command with the proposed flags. Before the first set-up that is doctor, which then tests
// them on the rows: setup must not create the slot while the job runs.
func matchingCommand(cfg slot.Config, seen servers.Observation, p proposal) string {
	name := "relay setup --change-setup"
	if seen.Fresh(cfg) {
		name = "relay doctor"
	}
	return human.Complete(cfg.Command(name), p.flags()) + "  # flags from the job's last messages"
}

// subject warns if the job's newest message has another subject than relay would send.
func (c *Comparison) subject(j *job, matching outbox.Layout) {
	p := j.pairs[0]
	if !p.otherSubject() {
		return
	}
	fix := "set --subject to the job's subjects; if no template yields them, store each row's subject in a column"
	if matching.Subject.String() != j.layout.Subject.String() {
		fix = c.Command
	}
	c.SubjectFix = cmp.Or(c.SubjectFix, fix)
	c.Findings.Add(finding.Warn, "job_subject", finding.BodyDiffers, fix,
		"message %d has the subject %.120q, but relay would send its row of %s to %.120q, where the job's consumers may not get it",
		p.Sequence, p.Subject, j.Name, p.event.Subject)
}

// id warns if the job's newest message has another id than relay would send.
func (c *Comparison) id(j *job, matching outbox.Layout) {
	p := j.pairs[0]
	if p.ID == p.event.ID {
		return
	}
	own := j.layout.Column(outbox.ColumnID)
	fix := "let the job send column " + own + " as PostgreSQL prints it, or map a unique column that has the job's ids with --column id=NAME"
	if matching.Column(outbox.ColumnID) != own {
		fix = c.Command
	}
	c.Findings.Add(finding.Warn, "job_id", finding.BodyDiffers, fix,
		"message %d has the id %.80q, from column %s of %s, but relay would send %.80q, so an event that both send is stored twice",
		p.Sequence, p.ID, p.column, j.Name, p.event.ID)
}

// body warns if the job sends another body than relay would.
func (c *Comparison) body(j *job, matching outbox.Layout) {
	p := j.otherBody()
	if p == nil {
		return
	}
	own := j.layout.Column(outbox.ColumnPayload)
	fix := "let consumers accept both bodies, or store the whole body in a column and map it with --column payload=NAME"
	if matching.Column(outbox.ColumnPayload) != own {
		fix = c.Command
	}
	c.Findings.Add(finding.Warn, "body", finding.BodyDiffers, fix,
		"message %d has the id of a row of %s, but another body than relay would send, which is column %s as it is",
		p.Sequence, j.Name, own)
}

// otherBody returns the newest pair whose row has a payload, if its bodies differ. Some jobs erase what they have
// published.
func (j *job) otherBody() *pair {
	i := slices.IndexFunc(j.pairs, (*pair).hasPayload)
	if i < 0 || j.pairs[i].sameBody {
		return nil
	}
	return j.pairs[i]
}
