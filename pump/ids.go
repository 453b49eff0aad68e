package pump

import (
	"fmt"
	"strconv"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// idMargin covers the time between a row's nextval and its created_at, and the difference between two clocks.
const idMargin = 2 * time.Second

// idWatch notices that the sequence of serial ids has gone back. A low id alone is no sign, because transactions commit
// in any order. But a row that was created after the commit of a higher id cannot have got its id before that one.
// Times are in Unix microseconds.
type idWatch struct {
	serial  bool  // the ids come from a sequence that issues them in order
	highest int64 // since the session's start or the last restart
	issued  int64 // a time by which the sequence had issued highest; 0 while there is none
	// restarted is the commit time of the event that has shown the last restart. A new session can read earlier events
	// again, and their high ids must not lead to a second warning.
	restarted int64
}

// hasSerialIDs reports whether the relay's table has ids that its sequence issues in order. Several tables need UUIDs.
func hasSerialIDs(state slot.State, layout outbox.Layout) bool {
	if len(state.Tables) != 1 {
		return false
	}
	id := state.Tables[0].Column(layout.Column(outbox.ColumnID))
	return id != nil && id.Serial
}

// begin starts a session from the stream's newest message, which may be nil. So a restart shows even if no relay ran at
// its time, and one that another leader has seen does not show again. With an empty stream, it misses a restart that
// precedes the session's first event.
func (w *idWatch) begin(newest *stream.Message, own outbox.Origin) {
	w.highest = 0
	w.issued = 0
	if newest == nil || !newest.From(own) {
		return
	}
	id, err := strconv.ParseInt(newest.EventID, 10, 64)
	committed := newest.CommittedAt.UnixMicro()
	if err == nil && committed >= w.restarted {
		w.highest = id
		w.issued = max(committed, newest.StoredAt.UnixMicro()) // a repair's copy may lack the true commit time
	}
}

// restarts takes the next event, and reports whether it shows a restart. Its id is the highest one from then on.
func (w *idWatch) restarts(eventID string, created, committed int64) bool {
	if !w.serial || committed < w.restarted {
		return false
	}
	id, err := strconv.ParseInt(eventID, 10, 64)
	if err != nil {
		return false
	}
	goesBack := w.issued != 0 && id <= w.highest
	if goesBack && !w.createdLater(created, committed) {
		return false
	}
	w.highest = id
	w.issued = max(created, committed) // created is the later one if the application's clock is ahead
	if goesBack {
		w.restarted = committed
	}
	return goesBack
}

// createdLater reports whether a row was created after the sequence had issued the highest id. A created_at that is
// later than the row's own commit, such as a due time or the local time of another zone, does not tell.
func (w *idWatch) createdLater(created, committed int64) bool {
	margin := idMargin.Microseconds()
	return created > w.issued+margin && created <= committed+margin
}

// watchID warns if an event shows that the ids have begun again. It does not halt: the events are sound, and one
// hand-written high id looks the same.
func (l *leader) watchID(ev *outbox.Event) {
	highest := l.ids.highest
	if !l.ids.restarts(ev.ID, ev.CreatedAt(), ev.CommitTime.UnixMicro()) {
		return
	}
	l.log.Warn("the serial ids have begun again, and a consumer can take new events for duplicates",
		"code", finding.IDsRestarted, "event_id", ev.ID, "highest_id", highest,
		"reason", fmt.Sprintf("the row with the id %s was created after the commit of the id %d", ev.ID, highest),
		"fix", "advance the sequence past every id that it has ever issued, and retry the consumers' dead letters; "+
			"do not renumber stored events")
	l.note(func(s *Status) { s.IDsRestartedAt = time.Now() })
}
