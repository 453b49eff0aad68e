package healing

import (
	"fmt"
	"time"

	"github.com/relay/relay/internal/text/human"
)

// shortFromBytes is the size up to which an automatic repair reads the whole table before it delivers. That takes about
// a second, and keeps the order of every event.
const shortFromBytes = 256_000_000

// Margin widens every span of created_at in which recent rows are sought. It covers a transaction that begins a while
// before its first write, and an application's clock. The sweep finds a row whose created_at is further off.
const Margin = 10 * time.Second

// usualBackdating is the time from created_at to commit that a slow transaction or an application's clock explains.
const usualBackdating = time.Minute

// Widening explains a lookback that is wider by the given backdating, and returns "" if that is usual. The lookback has
// no upper bound, because any bound would reorder the events of an application that backdates them all, as with a local
// time.
func Widening(backdating time.Duration) string {
	if backdating <= usualBackdating {
		return ""
	}
	return fmt.Sprintf("an event was backdated by %s, or its transaction took that long", human.Span(backdating))
}

// PathFacts are the facts that choose between the two paths of an automatic repair. The long path compares every row
// that no sweep has verified, and reads the whole table to find them. The short path compares a lookback of recent rows
// through the index, resumes delivery, and leaves the others to a sweep.
//
// Apart from Bytes, the zero value of each fact is no obstacle, so they can be judged as they are collected.
type PathFacts struct {
	Bytes int64 // of all tables

	Inherited  bool // a table has inheritance children
	NoIndex    bool // on a created_at with a time zone, or on the id
	OtherIDs   bool // not random UUIDs in a column of that type
	NoSweep    bool // the audit or its sweep is off
	NoPoint    bool // the audit has stored none, or has withdrawn it
	Attached   bool // a table or a partition with rows has joined since the point
	Restored   bool // relay's state is not the one that the point describes
	StreamLoss bool // nor is the stream
	Holes      bool // a sequence has neither a message nor a receipt
}

// Obstacle returns why the automatic repair takes the long path, "" if it takes the short one.
func (r PathFacts) Obstacle() string {
	for _, rule := range []struct {
		applies bool
		reason  string
	}{
		{r.Bytes <= shortFromBytes, "the table has at most 256 MB"},
		{r.Inherited, "the table has inheritance children"},
		{r.NoIndex, "the table lacks an index on its id, or on a created_at of type timestamptz"},
		// Only content tells an event from a rolled-back one with its id, and that can be anywhere in the ledger.
		{r.OtherIDs, "the ids are not random UUIDs in a column of type uuid"},
		{r.NoSweep, "the audit or its sweep is off, so nothing would compare the older rows"},
		{r.NoPoint, "no sweep has ended without a fault since the last trouble or the upgrade"},
		{r.Attached, "a table or a partition with rows has joined since the last audit"},
		{r.Restored, "relay's state was lost or restored"},
		{r.StreamLoss, "the stream has lost messages"},
		// Closing a hole must list every row that may have been stored at it.
		{r.Holes, "a message has left the stream without a receipt"},
	} {
		if rule.applies {
			return rule.reason
		}
	}
	return ""
}
