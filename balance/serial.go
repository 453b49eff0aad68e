package balance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// serial is the sequence that issues the ids of the outbox.
type serial struct {
	name   string // for SQL; empty if the id column has no ascending sequence of its own
	last   int64  // the last id that it has issued; 0 if the role may not read that
	cached bool   // sessions take ids ahead, so they are not issued in order
}

// readSerial returns the sequence of the ids, or the zero value if there is none. Only a slot with a single table can
// have one, since several tables need UUIDs.
func (c *comparison) readSerial(ctx context.Context, conn *pgx.Conn) (s serial, err error) {
	if len(c.Rows.Tables) != 1 || !c.Rows.Tables[0].NumericID() {
		return s, nil
	}
	t := c.Rows.Tables[0]
	err = conn.QueryRow(ctx, `SELECT name, coalesce(CASE WHEN has_sequence_privilege(seqrelid, 'SELECT, USAGE')
			THEN pg_sequence_last_value(seqrelid) END, 0), seqcache > 1
		FROM pg_get_serial_sequence($1, $2) AS name JOIN pg_sequence ON seqrelid = name::regclass WHERE seqincrement > 0`,
		pgx.QueryExecModeExec, t.Table.SQL(), t.Layout.Column(outbox.ColumnID)).Scan(&s.name, &s.last, &s.cached)
	if errors.Is(err, pgx.ErrNoRows) {
		return s, nil
	}
	return s, err
}

// unsentIDs is what the rows that a comparison owes say about the ids.
type unsentIDs struct {
	reused  []string // that another event has, and no other row; up to mostUnsent
	highest int64
	// reissued counts the messages without a receipt whose ids these rows have got, and reissuedIn has their sequences.
	reissued   uint64
	reissuedIn ledger.Range
	afterFork  int64 // the lowest of a row that was committed after the fork; 0 if there is none
}

// add notes the id of a row whose event relay owes, to find out later whether the sequence has issued ids twice. If the
// stream has another event with that id, accounted tells whether the ledger accounts for that message's sequence.
func (u *unsentIDs) add(a reconcile.Verdict, id string, accounted bool) {
	if a.Kind == verdict.Reused && a.Sequence() != 0 && !accounted {
		u.reissued++
		u.reissuedIn = u.reissuedIn.With(a.Sequence())
	}
	if a.Kind == verdict.Reused && !a.Shared && len(u.reused) < mostUnsent {
		u.reused = append(u.reused, id)
	}
	n, _ := strconv.ParseInt(id, 10, 64) // 0 if the id is no number, and so not from a sequence
	u.highest = max(u.highest, n)
	if a.Rule.AfterFork() {
		u.afterFork = least(u.afterFork, n)
	}
}

// least is min for numbers of which 0 means none.
func least[T int64 | uint64](a, b T) T { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// rolledBackIDs is what is known about the ids of the events that were rolled back.
type rolledBackIDs struct {
	lowest, highest int64      // of those whose messages the stream still has
	unseen          uint64     // the others
	between         uint64     // rows in doubt, whose ids can lie between those and the last receipt
	before          stream.Key // the id of the last event with a receipt; zero if there is none
}

// idsOf returns how many ids so many events may have taken. Transactions that abort take ids, too.
func idsOf(events uint64) int64 { return 1000 + 10*int64(min(events, math.MaxInt32)) }

// reach returns how many ids may have been rolled back.
func (r rolledBackIDs) reach() int64 { return idsOf(r.unseen) }

// near reports whether the sequence can have come from the last receipt's id to this one without being advanced. The
// ledger has only a hash of that id, so near hashes each id in the possible distance. Without a receipt it is true.
func (r rolledBackIDs) near(id int64) bool {
	for n := id - idsOf(r.unseen+r.between); n <= id+r.reach(); n++ {
		if stream.KeyOf(strconv.FormatInt(n, 10)) == r.before {
			return true
		}
	}
	return r.before == stream.Key{}
}

// reissue tells whether the ids of rolled-back events can be issued again, or have been. JetStream would drop such an
// event as a duplicate, and so would an idempotent consumer.
type reissue struct {
	possible    bool
	advanceSQL  string // prevents it; empty if relay knows no way
	renumberSQL string // gives new ids to the rows that have got one of them by then
}

// idRange has the ids from first to last. first is 0 if it is not known.
type idRange struct{ first, last int64 }

// reissuable returns the range of ids that the sequence has issued since the fork, or will issue, and that a
// rolled-back event may have had. An end of the range is 0 if it is not known. possible is false if there is no such
// id.
//
// lost describes the ids of the rolled-back events, of which lost.unseen are no longer in the stream. rows describes
// the ids of the unsent rows.
func reissuable(s serial, lost rolledBackIDs, rows unsentIDs) (r idRange, possible bool) {
	r.first = firstReissuable(s, lost, rows)
	switch {
	case lost.unseen == 0: // the stream shows every rolled-back id
		r.last = lost.highest
	case r.first == 0: // neither end is known
		return idRange{}, true
	case lost.near(r.first): // the unseen events may have had the ids from r.first on
		r.last = max(lost.highest, r.first+lost.reach())
	default: // the sequence has been advanced past the unseen events
		r.last = lost.highest
	}
	// The range can be empty even if nobody has advanced the sequence. PostgreSQL logs a sequence ahead of its use, so
	// a promotion skips up to 32 ids.
	return r, r.first <= r.last
}

// firstReissuable returns the id at which the range of [reissuable] begins, 0 if it is not known. That is the lowest of
// these: the sequence's next id, the ids of rows from after the fork, and the rolled-back ids that a row has got
// already.
func firstReissuable(s serial, lost rolledBackIDs, rows unsentIDs) (first int64) {
	if s.cached { // the ids are not issued in order, so no id tells which others have been issued
		return 0
	}
	if issued := max(s.last, rows.highest); issued != 0 {
		first = least(issued+1, rows.afterFork)
	}
	for _, id := range rows.reused {
		if n, _ := strconv.ParseInt(id, 10, 64); lost.lowest <= n && n <= lost.highest {
			first = least(first, n)
		}
	}
	return first
}

// reissue finds out whether the id column's sequence can give the id of a rolled-back event to a new one. If so, it
// returns the statements that advance the sequence, and that renumber the rows which have such an id by then.
func (c *comparison) reissue(ctx context.Context, conn *pgx.Conn, h reconcile.History) (reissue, error) {
	numeric := h.NumericID || slices.ContainsFunc(c.Rows.Tables, rowset.Table.NumericID)
	// The sequence is examined only if events with numeric ids were rolled back, and the slot is gone. Otherwise it
	// counts as possible if the newest rolled-back message has a numeric id.
	if h.RolledBack == 0 || !numeric || !c.SlotGone {
		return reissue{possible: h.NumericID}, nil
	}
	s, err := c.readSerial(ctx, conn)
	if err != nil || s.name == "" {
		return reissue{possible: true}, err
	}
	lost, err := c.readRolledBack(ctx, h)
	if err != nil {
		return reissue{}, err
	}
	ids, possible := reissuable(s, lost, c.ids)
	if !possible {
		return reissue{}, nil
	}
	next := "nextval(" + quote.SQL(s.name) + ")"
	newValue := fmt.Sprintf("greatest(%s, %d)", next, ids.last)
	if ids.last == 0 { // the highest rolled-back id is not known, so skip as many ids as those events may have taken
		newValue = fmt.Sprint(next, " + ", lost.reach())
	}
	r := reissue{possible: true, advanceSQL: "SELECT setval(" + quote.SQL(s.name) + ", " + newValue + ");"}
	if t := c.Rows.Tables[0]; ids.first != 0 {
		r.renumberSQL = t.RenumberSQL(t.Catalog, fmt.Sprintf("BETWEEN %d AND %d", ids.first, ids.last))
	}
	return r, nil
}

// readRolledBack reads the lowest and the highest id of the rolled-back events from the stream, and counts as unseen
// the events whose messages it does not find. It needs a comparison without a slot, in which those events are the
// slot's last messages.
func (c *comparison) readRolledBack(ctx context.Context, h reconcile.History) (rolledBackIDs, error) {
	lost := rolledBackIDs{unseen: h.RolledBack, between: c.doubts.AtHole, before: c.LastKey}
	if h.Named == 0 { // the stream has none of their messages any more
		return lost, nil
	}
	err := c.Reader().Scan(ctx, h.First, c.Observed.LastSeq, func(m stream.Message) bool {
		if id, err := strconv.ParseInt(m.EventID, 10, 64); err == nil && m.Of(c.Slot.Slot) {
			lost.lowest = least(lost.lowest, id)
			lost.highest = max(lost.highest, id)
			if lost.unseen > 0 {
				lost.unseen--
			}
		}
		return true
	})
	return lost, err
}

// renumberSQL returns the statement that inserts the rows with a reused id again, "" if relay cannot make up new ids.
func (c *comparison) renumberSQL() string {
	if len(c.ids.reused) == 0 || len(c.Rows.Tables) != 1 {
		return ""
	}
	slices.Sort(c.ids.reused)
	ids := make([]string, len(c.ids.reused))
	for i, id := range c.ids.reused {
		ids[i] = quote.SQL(id)
	}
	return c.Rows.Tables[0].RenumberSQL(c.Rows.Tables[0].Catalog, "IN ("+strings.Join(ids, ", ")+")")
}
