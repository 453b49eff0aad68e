package slot

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/internal/text/sqlfix"
)

// AboutSlot is the About of findings about the slot itself.
const AboutSlot = "slot"

// Findings judges the state for a relay with this configuration, in the order in which a person would correct it. It is
// pure. The relay can stream if nothing fails.
func (s State) Findings(cfg Config) finding.List {
	return append(s.JudgeServer(), s.JudgeOutbox(cfg)...)
}

// JudgeServer judges the server. The result can change while relays run: a standby is promoted, a setting is loaded
// again.
func (s State) JudgeServer() finding.List {
	j := newJudge(s, Config{})
	if s.InRecovery {
		j.Add(finding.Fail, "primary", finding.InRecovery, "", "the server%s is a standby in recovery: connect to the primary", j.on)
		return j.List
	}
	j.OK("primary", "not in recovery")
	j.server()
	return j.List
}

// JudgeOutbox judges tables, publication and slot.
func (s State) JudgeOutbox(cfg Config) finding.List {
	j := newJudge(s, cfg)
	if !s.InRecovery {
		j.each((*judge).table)
		j.warnOfMissingColumns()
		j.together()
		j.publication()
		j.parked()
		j.losses()
		j.slot()
	}
	return j.List
}

func newJudge(s State, cfg Config) judge {
	j := judge{State: s, cfg: cfg}
	if s.Where != "" {
		j.on = " on " + s.Where
	}
	return j
}

// judge collects the findings of one state.
type judge struct {
	State
	finding.List
	cfg Config
	on  string // " on host:port/database", or empty if the reader knows it
}

// server judges wal_level, and whether commits would wait for a relay as for a synchronous standby.
func (j *judge) server() {
	if j.WALLevel == "logical" || j.WALLevel == "replica" && j.WALLevelFollows {
		j.OK("wal_level", "%s", j.WALLevel)
	} else {
		j.Add(finding.Fail, "wal_level", finding.WALLevel, j.Provider.Set("wal_level", "logical"),
			"wal_level is %s%s: logical replication needs logical", j.WALLevel, j.on)
	}
	counts, everybody := j.Synchronous.counts()
	if !counts {
		j.OK("synchronous_standby", "no COMMIT waits for a relay")
		return
	}
	fix := "give the relay a name that is not in the list: application_name=... in its database URL"
	if everybody {
		fix = "Patroni's strict mode sets * while no standby is left: then restore one. Without a cluster manager:\n" +
			j.Provider.Set("synchronous_standby_names", j.Synchronous.withStandbys())
	}
	j.Add(finding.Fail, "synchronous_standby", finding.SynchronousStandby, fix,
		"synchronous_standby_names is '%s'%s, which makes a relay (application_name %q) a synchronous standby: "+
			"every COMMIT would wait for NATS", j.Synchronous.Names, j.on, j.Synchronous.Application)
}

// oldCatalog is half of the default of autovacuum_freeze_max_age, in transactions.
const oldCatalog = 100_000_000

const writersSQL = "SELECT pid, datname, usename, xact_start FROM pg_stat_activity WHERE backend_xid IS NOT NULL;"

// slot judges the slot. A fault that makes it useless is the only finding; lesser ones are all listed.
func (j *judge) slot() {
	s := j.Slot
	fail := func(code finding.Code, fix, text string, args ...any) {
		j.addSlot(finding.Fail, code, fix, text, args...)
	}
	createFix := j.creationFix(j.cfg) // it proposes another name if something else has this one
	switch {
	case j.Replacing && (s == nil || s.Lost()):
		j.slotBeingRecreated()
	case s == nil:
		j.missingSlot(createFix)
	case s.Type != "logical":
		fail(finding.SlotPhysical, createFix, "is a physical slot: it belongs to a standby or a backup")
	case s.Plugin != "pgoutput":
		fail(finding.SlotWrongPlugin, createFix, "is of plugin %s, not pgoutput: it belongs to another program", s.Plugin)
	case s.Database != j.Database:
		fail(finding.SlotWrongDatabase, createFix, "belongs to database %q", s.Database)
	case s.Lost():
		j.lostSlot()
	case j.Stale(j.cfg):
		fail(finding.SlotStale, j.cfg.repair(), "is stale: a later slot of this name has taken over, and this one would "+
			"replay events from %s on; %s", s.ConfirmedFlushLSN, human.DropsSlot)
	default:
		findingsBefore := len(j.List)
		j.lesserSlotFaults()
		if len(j.List) == findingsBefore {
			j.OK(AboutSlot, "%s, %s; held by %s", s.Name, s.WALStatus, cmp.Or(s.HeldBy(), "nobody"))
		}
	}
}

// addSlot adds a finding whose text begins with the slot's name.
func (j *judge) addSlot(level finding.Level, code finding.Code, fix, text string, args ...any) {
	j.Add(level, AboutSlot, code, fix, "slot %q%s %s", j.cfg.Slot, j.on, fmt.Sprintf(text, args...))
}

// slotBeingRecreated reports a missing or lost slot that a repair is replacing, and how far that has come.
func (j *judge) slotBeingRecreated() {
	code := finding.SlotMissing
	if j.Slot != nil {
		code = finding.SlotLost
	}
	if j.Refilling {
		j.addSlot(finding.Fail, code, "wait: the log of the repair shows its progress",
			"is being recreated: a repair finds and sends the missing events")
		return
	}
	j.addSlot(finding.Fail, code, "wait, or end the transactions that this lists:\n"+writersSQL,
		"is being recreated: a repair waits for the running write transactions of all databases, and then sends the missing events")
}

// missingSlot reports that the slot does not exist. fix is how to create it.
func (j *judge) missingSlot(fix string) {
	hint := ""
	if _, existed := j.Begin(j.cfg); existed && j.Provider == "" {
		hint = " (a failover can lose it, and Patroni drops it unless ignore_slots or slots lists it)"
	}
	misnamed := j.NameAdvice(j.cfg) != ""
	if j.Publication != nil && j.Fresh(j.cfg) && !misnamed { // it may be all that is left of an earlier set-up
		fix += "\n" + j.cfg.repair() + "  # instead, if a relay has used this publication before"
	}
	j.addSlot(finding.Fail, finding.SlotMissing, fix, "does not exist%s", hint)
}

// lostSlot reports that PostgreSQL has invalidated the slot.
func (j *judge) lostSlot() {
	s := j.Slot
	reason := ""
	confirmed := "unknown"
	if s.InvalidationReason != nil {
		reason = " (" + *s.InvalidationReason + ")"
	}
	if s.ConfirmedFlushLSN != nil {
		confirmed = s.ConfirmedFlushLSN.String()
	}
	j.addSlot(finding.Fail, finding.SlotLost, j.cfg.repair(), "is lost: PostgreSQL invalidated it%s; the last confirmed LSN is %s, "+
		"and later events are only in the table until a repair sends them", reason, confirmed)
}

// lesserSlotFaults lists what is wrong with a slot that exists, is a relay's, and is neither lost nor stale.
func (j *judge) lesserSlotFaults() {
	s := j.Slot
	if s.TwoPhase {
		fix := j.cfg.Command("relay slot drop --force") + " && " + j.cfg.repair() +
			"  # only if the table keeps its rows, or the slot's pending events are lost"
		j.addSlot(finding.Fail, finding.SlotTwoPhase, fix, "sends prepared transactions (two_phase), which relay does not read")
	}
	if s.Temporary {
		j.addSlot(finding.Fail, finding.SlotTemporary, j.creationFix(j.cfg.renamed(j.Database)), "is temporary: it ends with the session that made it")
	}
	if s.Unfinished() {
		j.addSlot(finding.Warn, finding.SlotUnfinished, "", "is being made: it waits for running transactions")
	} else {
		j.begin()
	}
	if s.WALStatus == "unreserved" {
		limit := sqlfix.HigherWALLimit(s.RetainedBytes, s.SafeWALBytes)
		j.addSlot(finding.Warn, finding.SlotUnreserved, j.Provider.Set("max_slot_wal_keep_size", limit),
			"holds more WAL than max_slot_wal_keep_size: it is lost at the next checkpoint unless it moves")
	}
	if s.CatalogAge != nil && *s.CatalogAge >= oldCatalog {
		j.addSlot(finding.Warn, finding.SlotCatalogOld, "", "has not moved for %d million transactions: VACUUM cannot remove what they "+
			"deleted in the catalogues of all databases, and after 2000 million PostgreSQL refuses to write", *s.CatalogAge/1e6)
	}
}

// begin judges the record of the slot's begin.
func (j *judge) begin() {
	if _, recorded := j.Begin(j.cfg); !recorded && j.Publication != nil {
		j.addSlot(finding.Warn, finding.SlotUnmarked, j.cfg.repair(), "has no record of its begin: events from before it may be missing in the stream")
	}
	if why := j.Gap(j.cfg); why != "" {
		j.addSlot(finding.Warn, finding.SlotGap, j.cfg.repair(), "has a gap, so events may be missing in the stream: %s", why)
	}
}

// publication judges the publication: its age beside the slot, its operations, its other tables, and then each outbox
// table in it.
func (j *judge) publication() {
	if j.Publication == nil {
		j.missingPublication()
		return
	}
	alter := "ALTER PUBLICATION " + pgx.Identifier{j.cfg.Publication}.Sanitize()
	j.publicationAge()
	j.publicationOperations(alter)
	j.publicationWidth()
	name := j.publicationName()
	j.each(func(j *judge) {
		if j.Table.HoldsRows() {
			j.membership(alter, name)
		}
	})
}

// publicationName names the publication in a message.
func (j *judge) publicationName() string {
	return fmt.Sprintf("publication %s%s", pgx.Identifier{j.cfg.Publication}.Sanitize(), j.on)
}

// addPublication adds a finding whose text begins with the publication's name.
func (j *judge) addPublication(about string, level finding.Level, code finding.Code, fix, text string, args ...any) {
	j.Add(level, about, code, fix, "%s %s", j.publicationName(), fmt.Sprintf(text, args...))
}

// missingPublication reports that the publication does not exist.
func (j *judge) missingPublication() {
	if !j.ownSlot() {
		j.addPublication("publication", finding.Fail, finding.PublicationMissing, j.creationFix(j.cfg), "does not exist")
		return
	}
	j.addPublication("publication", finding.Fail, finding.PublicationMissing, j.cfg.repair(),
		"does not exist although the slot does: creating it now does not help, since this slot can never deliver earlier rows; %s",
		human.DropsSlot)
}

// publicationAge warns if there is a usable slot, and the publication is not proven to be older.
func (j *judge) publicationAge() {
	usableSlot := j.ownSlot() && !j.Slot.Unfinished() && !j.Slot.Lost()
	switch {
	case !usableSlot:
		j.OK("publication", "%s exists", j.cfg.Publication)
	case j.Publication.OlderThanSlot:
		j.OK("publication", "%s exists, older than the slot", j.cfg.Publication)
	default:
		consequence := "reading such WAL fails"
		if j.ServerVersion >= 180000 {
			consequence = "this version skips such events without an error"
		}
		j.addPublication("publication", finding.Warn, finding.PublicationMaybeYounger, "", "is not proven to be older than the slot: "+
			"if events were written between slot and publication, the slot cannot deliver them (%s)", consequence)
	}
}

// publicationOperations fails if INSERT is not published, and warns of any other operation that is. alter begins an
// ALTER PUBLICATION.
func (j *judge) publicationOperations(alter string) {
	p := j.Publication
	more := p.moreOperations()
	insertOnly := alter + " SET (publish = 'insert');"
	if !p.Insert {
		j.addPublication("publication_operations", finding.Fail, finding.PublicationWithoutInsert, insertOnly, "does not publish INSERT")
	} else if more == "" {
		j.OK("publication_operations", "INSERT only")
	}
	if more != "" {
		consequence := "the relay ignores them"
		for cfg, s := range j.Each(j.cfg) {
			if s.Table != nil && !s.Table.HasIdentity && (p.Update || p.Delete) {
				consequence = fmt.Sprintf("they fail in the application, since %s has no replica identity", cfg.Table)
			}
		}
		j.addPublication("publication_operations", finding.Warn, finding.PublicationMoreOperations, insertOnly,
			"also publishes %s: %s", more, consequence)
	}
}

// publicationWidth warns if the publication has other tables than the relay's.
func (j *judge) publicationWidth() {
	others := j.Publication.OtherTables - len(j.newNames(j.cfg)) // the rows of a renamed table are not thrown away
	var tables string
	switch {
	case j.Publication.AllTables:
		tables = "all tables"
	case others > 1:
		tables = fmt.Sprintf("%d other tables", others)
	case others == 1:
		tables = "another table"
	default:
		j.OK("publication_width", "no other table")
		return
	}
	j.addPublication("publication_width", finding.Warn, finding.PublicationWider, "",
		"publishes %s: the server sends their rows, and relay throws them away", tables)
}

// parentFix returns the fix for a partition whose rows are published under its parent's name. A printed --table
// replaces all others, so with several tables the fix is no command.
func (j *judge) parentFix() string {
	flag := "--table " + quote.Shell(j.Table.ViaParent)
	if len(j.cfg.Tables) > 1 {
		return "name the parent in place of the partition, and keep the other tables: " + flag
	}
	return "relay run " + flag
}

// membership judges whether the publication sends all rows and the needed columns of j.Table, under that table's name.
// alter begins an ALTER PUBLICATION, and name is the publication in a message.
func (j *judge) membership(alter, name string) {
	const about = "publication_table"
	t := j.Table
	add := func(about string, level finding.Level, code finding.Code, fix, text string, args ...any) {
		j.Add(level, about, code, fix, "%s %s", name, fmt.Sprintf(text, args...))
	}
	switch {
	case !t.Published && t.ViaParent != "":
		add(about, finding.Fail, finding.PartitionUnderParent, j.parentFix(),
			"publishes the rows of %s under the name of its parent %s", j.cfg.Table, t.ViaParent)
		return
	case !t.Published && t.Kind == "p" && t.Member:
		add(about, finding.Fail, finding.PartitionWithoutRoot, alter+" SET (publish_via_partition_root = true);",
			"publishes the rows of the partitioned table %s under the names of its partitions", j.cfg.Table)
		return
	case !t.Published:
		add(about, finding.Fail, finding.TableNotPublished,
			j.publishTable(alter),
			"does not contain the table %s as it is now (a recreated table is a new one): "+
				"relay does not get its events%s", j.cfg.Table, j.otherTable())
		return
	case t.RowFilter != nil:
		add(about, finding.Fail, finding.RowFilter, j.publishWhole(alter), "hides rows of %s: WHERE %s", j.cfg.Table, *t.RowFilter)
	}
	for column, level := range columns(j.cfg.Layout) {
		// Sent is nil in PostgreSQL 14, which has no column lists.
		leftOut := t.Sent != nil && !slices.Contains(t.Sent, column)
		if c := t.Column(column); c != nil && !c.Generated && leftOut { // judge.table reports the other cases
			add(about, level, finding.ColumnNotPublished, j.publishWhole(alter), "leaves out the column %s of %s", column, j.cfg.Table)
		}
	}
	j.children(alter, name)
	if !j.Has(about) && !j.Has("children") {
		j.OK(about, "all rows and needed columns of %s", j.cfg.Table)
	}
}

// publishWhole returns the statement that removes a table's row filter and column list, without a moment in which the
// table is unpublished. SET TABLE would remove all other tables, so beside those it takes a transaction.
func (j *judge) publishWhole(alter string) string {
	table := " TABLE " + j.cfg.Table.SQL()
	if served, _ := j.names(j.cfg); j.Publication.OtherTables == 0 && len(served) == 1 {
		return alter + " SET" + table + ";"
	}
	return "BEGIN; " + alter + " DROP" + table + "; " + alter + " ADD" + table + "; COMMIT;"
}

// moreOperations lists the published operations besides INSERT.
func (p *Publication) moreOperations() string {
	var ops []string
	for _, o := range []struct {
		name string
		on   bool
	}{{"UPDATE", p.Update}, {"DELETE", p.Delete}, {"TRUNCATE", p.Truncate}} {
		if o.on {
			ops = append(ops, o.name)
		}
	}
	return strings.Join(ops, ", ")
}
