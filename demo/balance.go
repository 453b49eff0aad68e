package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// errBalance ends a demo in which relay broke a promise. The story has told by then which one.
var errBalance = errors.New("the balance is not right")

// balance is the result of the demo, and the object that --json prints.
type balance struct {
	Committed int     `json:"committed"` // events whose transaction committed
	Stored    int     `json:"stored"`    // messages in the stream
	Delivered int     `json:"delivered"` // messages handed to the consumer
	Effects   int     `json:"effects"`   // shipments that the consumer made
	Lost      int     `json:"lost"`      // events that committed and are not in the stream
	Doubled   int     `json:"doubled"`   // messages whose event is in the stream already
	Reordered int     `json:"reordered"` // messages behind an event that committed later
	Seconds   float64 `json:"seconds"`

	TakenBack int `json:"taken_back,omitempty"` // messages whose event a restore of the database has taken back

	phantoms  int        // messages without a committed event
	shipments difference // between the orders and the shipments
	overtook  int        // events that committed after an event that was written later
	sold      int64      // cents of the orders
	shipped   int64      // cents of the shipments
	dead      int        // events that the consumer gave up
	verified  verified
	resumed   bool // the record of the commits was read before the disaster, and begun again after it
}

// wrong lists the broken promises, "" if there are none.
func (b *balance) wrong() string {
	var all []string
	for _, w := range []struct {
		wrong bool
		text  string
	}{
		{b.Lost > 0, things(b.Lost, "event") + " lost"},
		{b.Doubled > 0, things(b.Doubled, "event") + " doubled"},
		{b.Reordered > 0, things(b.Reordered, "event") + " out of order"},
		{b.phantoms > 0, things(b.phantoms, "message") + " in the stream without a committed event"},
		{b.Effects != b.Committed, things(b.Effects, "effect") + " for " + things(b.Committed, "event")},
		{b.shipments != difference{}, fmt.Sprintf("the shipments differ from the orders (%d missing, %d twice, %d without an order)",
			b.shipments.lost, b.shipments.doubled, b.shipments.phantoms)},
		{b.sold != b.shipped, "sold for " + money(b.sold) + ", shipped for " + money(b.shipped)},
		{b.dead > 0, things(b.dead, "event") + " set aside by the consumer"},
		{b.verified.lost > b.TakenBack, things(b.verified.lost, "event") + " lost by the consumer, says relay verify"},
	} {
		if w.wrong {
			all = append(all, w.text)
		}
	}
	return strings.Join(all, ", ")
}

// difference counts how a sequence of ids deviates from the expected one.
type difference struct{ lost, doubled, reordered, phantoms int }

// compare checks the ids in got against those in want. Of several equal ids only the first counts for the order.
func compare(want, got []string) difference {
	place := make(map[string]int, len(want))
	for i, id := range want {
		place[id] = i
	}
	var d difference
	seen, last := make(map[string]bool, len(got)), -1
	for _, id := range got {
		at, known := place[id]
		switch {
		case !known:
			d.phantoms++
		case seen[id]:
			d.doubled++
		case at < last:
			d.reordered++
		default:
			last = at
		}
		if known {
			seen[id] = true
		}
	}
	d.lost = len(want) - len(seen)
	return d
}

// takeBalance compares the stream and the shipments with the record of the commits.
func (d *demo) takeBalance(ctx context.Context) (*balance, error) {
	d.story.now("reading everything back")
	record, err := d.trustedRecord(ctx)
	if err != nil {
		return nil, err
	}
	stream, err := d.world.readStream(ctx)
	if err != nil {
		return nil, err
	}
	shipments, err := d.world.column(ctx, "SELECT order_id::text FROM shipments ORDER BY n")
	if err != nil {
		return nil, fmt.Errorf("read the shipments: %w", err)
	}
	delivered, _, err := d.consumer.state(ctx)
	if err != nil {
		return nil, err
	}
	lasting := slices.DeleteFunc(slices.Clone(stream), func(id string) bool { return slices.Contains(d.world.gone, id) })
	diff := compare(record, lasting)
	b := &balance{
		Committed: len(record), Stored: len(stream), Delivered: delivered, Effects: len(shipments),
		Lost: diff.lost, Doubled: diff.doubled, Reordered: diff.reordered, phantoms: diff.phantoms,
		TakenBack: len(stream) - len(lasting), shipments: compare(d.orders.committed, shipments), overtook: overtaken(record), resumed: len(d.world.recorded) > 0,
		Seconds: d.story.seconds(),
	}
	b.shipments.reordered = 0 // orders are shipped concurrently: only the events of the same order keep their sequence
	err = d.world.admin.QueryRow(ctx, `SELECT (SELECT coalesce(sum(cents), 0)::bigint FROM orders),
		(SELECT coalesce(sum(cents), 0)::bigint FROM shipments), (SELECT count(*) FROM inbox_dead)`).Scan(&b.sold, &b.shipped, &b.dead)
	if err != nil {
		return nil, fmt.Errorf("add up the money: %w", err)
	}
	b.verified, err = d.world.verify(ctx)
	return b, err
}

// trustedRecord returns the record of the commits, once the outbox table and the writers' own lists agree with it.
func (d *demo) trustedRecord(ctx context.Context) ([]string, error) {
	record, err := d.world.record(ctx)
	if err != nil {
		return nil, err
	}
	table, err := d.world.column(ctx, "SELECT id::text FROM outbox")
	if err != nil {
		return nil, fmt.Errorf("read the outbox: %w", err)
	}
	orders, err := d.world.column(ctx, "SELECT aggregate_id FROM outbox")
	if err != nil {
		return nil, fmt.Errorf("read the outbox: %w", err)
	}
	for _, c := range []struct {
		name      string
		got, want []string
	}{{"the outbox table has", table, record}, {"the writers have", d.orders.committed, orders}} {
		if !slices.Equal(slices.Sorted(slices.Values(c.got)), slices.Sorted(slices.Values(c.want))) {
			return nil, fmt.Errorf("the record of the commits cannot be trusted: it has %d events, %s %d", len(record), c.name, len(c.got))
		}
	}
	return record, nil
}

// overtaken counts the events that committed after an event that was written later. Ids of version 7 sort by time.
func overtaken(record []string) int {
	n, latest := 0, ""
	for _, id := range record {
		if id < latest {
			n++
		}
		latest = max(latest, id)
	}
	return n
}

// tell shows the balance to a person.
func (b *balance) tell(s *story, o *orders) {
	row := func(name string, n int, text string, args ...any) {
		s.line(strings.TrimRight(fmt.Sprintf("  %-10s %9s   ", name, count(n))+fmt.Sprintf(text, args...), " "))
	}
	bad := func(name string, n int, text string) {
		colour := green
		if n > 0 {
			colour = red
		}
		s.line(s.paint(colour, fmt.Sprintf("  %-10s %9s", name, count(n))) + "   " + text)
	}
	s.chapter("The balance")
	row("committed", b.Committed, "events, in %s; %s rolled back",
		things(o.commits, "transaction"), things(o.rolledBack, "more event")+were(o.rolledBack))
	stored := "messages in the stream"
	if b.TakenBack > 0 {
		stored += fmt.Sprintf(", %s of them from orders that the restore took back", count(b.TakenBack))
	}
	row("stored", b.Stored, "%s", stored)
	row("delivered", b.Delivered, "messages to the shipping service, %s of them repeated", count(b.Delivered-b.Stored))
	row("effects", b.Effects, "orders shipped, worth %s; the orders placed were worth %s", money(b.shipped), money(b.sold))
	bad("lost", b.Lost, "events that committed and are not in the stream")
	bad("doubled", b.Doubled, "messages whose event is in the stream already")
	bad("reordered", b.Reordered, "messages behind an event that committed later")
	s.line("")
	s.line("  How this was checked: since before the first order, a second replication slot has recorded every commit, in order.")
	s.line("  No relay knows this slot. The demo compared it with the whole stream, id by id.")
	s.line(fmt.Sprintf("  relay verify --inbox-url needs no such slot: it found %s handled by the shipping service, and %s acked without a record.",
		things(b.verified.handled, "message"), count(b.verified.lost)))
	if b.resumed {
		s.line("  The disaster would have taken that slot, too: the demo read the slot just before and made it again just after, while nobody wrote.")
	}
	if b.overtook > 0 {
		s.line(fmt.Sprintf("  %s committed after an event that was written later. Sorted by id or by time, they would be out of order.",
			things(b.overtook, "event")))
	}
	s.line("")
	if wrong := b.wrong(); wrong != "" {
		s.line(s.paint(red, fmt.Sprintf("  NOT as promised: %s (%.1f s)", wrong, b.Seconds)))
		return
	}
	s.line(s.paint(green,
		fmt.Sprintf("  Nothing lost, nothing doubled, nothing reordered, every order shipped once (%.1f s)", b.Seconds)))
}

func were(n int) string {
	if n == 1 {
		return " was"
	}
	return " were"
}

func are(n int) string {
	if n == 1 {
		return " is"
	}
	return " are"
}

func money(cents int64) string { return fmt.Sprintf("%s.%02d", count(int(cents/100)), cents%100) }

func (b *balance) printJSON(w io.Writer) error {
	line, err := json.Marshal(b)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(w, "%s\n", line)
	return err
}
