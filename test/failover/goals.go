//go:build linux

package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/relay/relay/test/setups"
)

const (
	leastRate = 200 // events a second

	// intervalSlack is how long before the failure an interval may begin. It begins at the last receipt that the standby has.
	intervalSlack = 2 * time.Second
)

// interval is a time whose events relay says may be lost.
type interval struct{ From, To time.Time }

// observed is what one promotion has shown.
type observed struct {
	prediction string // doctor's
	refusal    string // empty if a relay has healed
	left       verdicts
	announced  int // possible duplicates
	alarms     int // how often an audit has reported missing events

	short, late int      // repairs on the short path, and events that the sweep has sent
	long        []string // why each other repair took the long path

	rate              float64
	failed, recovered time.Time     // the first is when the standby fell behind or the primary ended
	delay, outage     time.Duration // until delivery resumed: from the first commit on the new primary, and from the failure
	sequence          int64         // the last id by the promoted server's sequence

	tally
	outside    int  // of the lost events, those outside the intervals whose ids were not issued again
	collided   int  // and those whose ids were
	parked     int  // of the latter, those that relay has parked and named; their rows were deleted
	reissuable bool // a new row has had the id of a rolled-back event, or the sequence could have given it one
}

// compare judges the stream by the keys of the events that the last primary has committed.
func (o *observed) compare(l *ledger, written []string, s setups.Setup, leftOut []logLine) {
	o.tally = l.compare(written)
	rolledBack := l.rolledBackIDs(written)
	for id := range rolledBack {
		n, _ := strconv.ParseInt(id, 10, 64)
		o.reissuable = o.reissuable || s.Has(setups.Bigserial) && n > o.sequence
	}
	for _, c := range l.commitsOf(written) {
		reported := slices.ContainsFunc(o.left.Intervals, func(i interval) bool { return c.sent.Before(i.To) && (c.acked.IsZero() || c.acked.After(i.From)) })
		for _, key := range c.ids {
			id, _, _ := strings.Cut(key, " ")
			switch o.reissuable = o.reissuable || rolledBack[id]; {
			case l.hasArrived(key), reported:
			case rolledBack[id]:
				o.collided++
				if slices.ContainsFunc(leftOut, func(l logLine) bool { return l.EventID == id }) {
					o.parked++
				}
			default:
				o.outside++
			}
		}
	}
}

func rowsStay(s setups.Setup) bool { return !s.Has(setups.CleanupJob, setups.DeletedAtOnce) }

// The reasons for which a person can be needed.
const (
	nobody        = "nobody"
	forIDs        = "ids"
	forPrivileges = "privileges"
	forOther      = "other"
)

func (o *observed) person() string {
	switch {
	case strings.Contains(o.refusal, "state is not available"):
		return forPrivileges
	case strings.Contains(o.refusal, "ids can be issued again"), strings.Contains(o.refusal, "have the id of another"):
		return forIDs
	case o.refusal != "", o.left.Missing+o.left.Unknown > 0:
		return forOther
	case o.left.Reused > 0:
		return forIDs
	}
	return nobody
}

func (o *observed) predicted() bool {
	switch person := o.person(); {
	case o.prediction == "no: schema relay_state does not exist": // doctor names the cause, and the refusal its effect
		return person == forPrivileges
	case strings.HasPrefix(o.prediction, "no: "):
		return o.prediction == "no: "+o.refusal
	case strings.HasPrefix(o.prediction, "yes, unless the ids"):
		return person == nobody || person == forIDs
	default:
		return o.prediction == "yes" && person == nobody
	}
}

// judge returns the goals that the promotion has missed.
func (o *observed) judge(s setups.Setup, c circumstances) error {
	var missed []error
	expect := func(met bool, format string, args ...any) {
		if !met {
			missed = append(missed, fmt.Errorf(format, args...))
		}
	}
	// Without relay_state nothing names the last delivered event once its message is gone, or shows that relay has deleted its row.
	unwitnessed := s.Has(setups.NoState) && (removesMessages(s) || s.Has(setups.Pruned, setups.Retention))
	if rowsStay(s) {
		expect(o.lost == 0, "%d events are lost", o.lost)
		expect(len(o.left.Intervals) == 0 || unwitnessed, "the rows have stayed, but relay doubts %v", o.left.Intervals)
	}
	// These relays run with --on-poison park, which gives up an event whose row is deleted. By default they would halt at it.
	unnamed := o.collided - o.parked
	expect(o.outside+unnamed == 0, "%d events are lost without a report, %d of them with a reissued id", o.outside+unnamed, unnamed)
	for _, i := range o.left.Intervals {
		begins := i.From.After(o.failed.Add(-intervalSlack)) || unwitnessed
		expect(begins && i.To.Before(o.recovered), "%v exceeds the time from %v to %v", i, o.failed, o.recovered)
	}
	expect(o.duplicated == 0 || removesMessages(s), "%d events are stored twice in a stream that had the first", o.duplicated)
	expect(o.duplicated <= o.announced, "%d events are stored twice, and relay has announced %d", o.duplicated, o.announced)
	expect(o.uncommitted == 0, "%d events were never committed", o.uncommitted)
	ordered := c.commitTimes && !s.Has(setups.Updated) && o.person() == nobody
	expect(o.reordered == 0 || !ordered, "%d events are out of order", o.reordered)
	expect(o.person() != forOther, "a person is needed: %q, %+v", o.refusal, o.left)
	expect(o.person() != forPrivileges || s.Has(setups.NoState), "the role has its privileges: %s", o.refusal)
	expect(o.person() != forIDs || !s.Has(setups.RandomUUID), "the ids are random: %s", o.refusal)
	expect(o.alarms == 0, "the audit has reported missing events %d times", o.alarms)
	expect(o.predicted(), "doctor has predicted %q, and the person needed was for: %s", o.prediction, o.person())
	expect(o.rate >= leastRate, "the machine has written only %.0f events a second: try a lower --parallel", o.rate)
	return errors.Join(missed...)
}

// missesOnlyTheRate reports whether the promotion has failed for the machine's speed alone.
func (o *observed) missesOnlyTheRate(s setups.Setup, c circumstances) bool {
	fast := *o
	fast.rate = leastRate
	return o.rate < leastRate && fast.judge(s, c) == nil
}

// needless reports whether relay has asked about ids that could not be issued again.
func (o *observed) needless() bool { return o.person() == forIDs && !o.reissuable }

func (o *observed) String() string {
	person := o.person()
	if o.needless() {
		person += " (needlessly)"
	}
	return fmt.Sprintf("person: %s; %d events at %.0f/s, %d rolled back, %d lost, %d of %d announced duplicates, %d intervals; "+
		"%.1f s, %.1f s since the failure; %d short, %d late, long: %q",
		person, o.rows, o.rate, o.rolledBack, o.lost, o.duplicated, o.announced, len(o.left.Intervals),
		o.delay.Seconds(), o.outage.Seconds(), o.short, o.late, o.long)
}

// reportPromotions prints the outcomes for each value of a set-up.
func reportPromotions(out io.Writer, all []*promotion) error {
	groups := map[string][]*observed{}
	for _, p := range all {
		if p.tally == nil {
			continue
		}
		for _, name := range strings.Fields("all " + p.drawn.String() + " " + p.circumstances.String()) {
			groups[name] = append(groups[name], &p.seen)
		}
	}
	var names []string
	for _, v := range slices.Concat(setups.WithoutFaults()...) {
		names = append(names, string(v))
	}
	names = append(names, slices.DeleteFunc(slices.Sorted(maps.Keys(groups)), func(name string) bool { return slices.Contains(names, name) })...)
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprintln(w, "\nwith\tpromotions\thealed\tperson: ids\tneedlessly\tprivileges\tother\tpredicted\tevents\trolled back\t"+
		"lost in an interval\tlost outside\tduplicates\tannounced\tseconds to heal")
	for _, name := range names {
		if group := groups[name]; group != nil {
			_, _ = fmt.Fprintf(w, "%s\t%d\t%s\n", name, len(group), summarize(group))
		}
	}
	return w.Flush()
}

func summarize(group []*observed) string {
	var sum observed
	var needless, predicted int
	var delays []float64
	persons := map[string]int{}
	for _, o := range group {
		if persons[o.person()]++; o.refusal == "" {
			delays = append(delays, o.delay.Seconds())
		}
		if o.needless() {
			needless++
		}
		if o.predicted() {
			predicted++
		}
		sum.rows, sum.rolledBack, sum.lost = sum.rows+o.rows, sum.rolledBack+o.rolledBack, sum.lost+o.lost
		sum.outside, sum.duplicated, sum.announced = sum.outside+o.outside+o.collided, sum.duplicated+o.duplicated, sum.announced+o.announced
	}
	seconds := "-"
	if slices.Sort(delays); delays != nil {
		seconds = fmt.Sprintf("%.1f / %.1f", delays[len(delays)/2], delays[len(delays)-1])
	}
	return fmt.Sprintf("%d\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t%s", persons[nobody], persons[forIDs], needless, persons[forPrivileges],
		persons[forOther], predicted, sum.rows, sum.rolledBack, sum.lost-sum.outside, sum.outside, sum.duplicated, sum.announced, seconds)
}
