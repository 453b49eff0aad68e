package careless

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
	"unicode/utf8"
)

// plan is everything that a seed decides.
type plan struct {
	column  string // the type of the payload column
	service settings
	history []transaction // before the service's first start
	steps   []step
}

// settings are those of the consuming service.
type settings struct {
	start         start
	handler       handlerKind
	pool          poolKind
	partitions    int // 0: none
	replicas      int
	batch         int
	concurrency   int
	maxAckPending int
	delay         time.Duration // of each call of the handler, so that the operator meets unacked events
	hold          bool
	headersOnly   bool
	limitedFirst  bool // the first deployment sets MaxDeliver, and is then corrected
}

type (
	start       string
	handlerKind string
	poolKind    string
	action      string
)

const (
	startAll      start = "all"
	startNew      start = "new"
	startTime     start = "start time"
	startSequence start = "start sequence"
	startLast     start = "last"

	withHandle      handlerKind = "Handle"
	withHandlers    handlerKind = "Handlers"
	withHandleBatch handlerKind = "HandleBatch"

	poolOfServe poolKind = "DatabaseURL"
	ownPool     poolKind = "own pool"
	wrappedPool poolKind = "wrapped pool"

	goOn          action = "go on"
	catchUp       action = "catch up"
	stopService   action = "stop"
	restart       action = "restart"
	deleteAll     action = "delete the consumers"
	deleteOne     action = "delete one consumer"
	lowerWindow   action = "lower MaxAckPending"
	dropPayloads  action = "set HeadersOnly for a while"
	limitDelivery action = "set MaxDeliver for a while"
	ackByHand     action = "ack a message by hand"
)

// A value that is listed several times is drawn more often.
var (
	columns      = []string{"jsonb", "json", "text", "bytea", "bytea"}
	starts       = []start{startAll, startAll, startNew, startNew, startNew, startTime, startSequence, startLast}
	handlerKinds = []handlerKind{withHandle, withHandlers, withHandleBatch}
	actions      = []action{
		goOn, catchUp, catchUp, stopService, stopService, restart, deleteAll, deleteAll, deleteOne, lowerWindow, dropPayloads,
		limitDelivery, ackByHand,
	}
	topics   = []string{"placed", "paid"}
	payloads = [][]byte{
		[]byte(`{"id": 1}`), []byte(` {"b":1,  "a":"Müller"}`), []byte(`{"dir":"C:\\tmp"}`), []byte(`{"q":"say \"hi\""}`),
		[]byte(`"\\\\"`), []byte(`plain text`), []byte(`\x4142`), []byte(`it's \101`),
		{8, 0xff, 0, '\\', '\\'},
		{},
		{},
		nil,
	}
	headerSets = []map[string]string{
		nil, nil,
		{"tenant": "a"},
		{"tenant": `ü\`, "Description": "consumer deleted"},
		{"Status": "paid"},
		{"Status": "400"},
		{"Status": "409", "Description": "consumer deleted"},
		{"status": "503"},
	}
)

// step is an action of the operator, and the transactions that the application commits right before it. An action that
// lasts for a while has them in its middle.
type step struct {
	action action
	writes []transaction
	number int // chooses a partition, or a value of a setting
}

// transaction is one call of a writer.
type transaction struct {
	client      client
	payloadType string
	events      []draft
}

// assumedType returns the type that the writer takes the payload column to have.
func (tx transaction) assumedType() string { return cmp.Or(tx.payloadType, "jsonb") }

// draft is an event that the application tries to commit.
type draft struct {
	topic     string
	aggregate string
	payload   []byte
	headers   map[string]string
	mistake   mistake
}

type drawer struct {
	*rand.Rand
	plan
}

func draw(seed uint64) plan {
	d := &drawer{Rand: rand.New(rand.NewPCG(seed, 0))}
	d.column = oneOf(d, columns...)
	d.service = settings{
		start:         oneOf(d, starts...),
		handler:       oneOf(d, handlerKinds...),
		pool:          oneOf(d, poolOfServe, ownPool, wrappedPool),
		partitions:    oneOf(d, 0, 0, 2, 3),
		replicas:      oneOf(d, 1, 1, 2),
		batch:         oneOf(d, 0, 1, 5),
		concurrency:   oneOf(d, 1, 3),
		maxAckPending: oneOf(d, 1, 5, 1000, 1000),
		delay:         oneOf(d, 0, 30*time.Millisecond, 100*time.Millisecond),
		hold:          d.oneIn(3),
		headersOnly:   d.oneIn(8),
		limitedFirst:  d.oneIn(5),
	}
	d.history = d.transactions(d.IntN(4))
	for range 4 + d.IntN(4) {
		d.steps = append(d.steps, step{action: d.action(), writes: d.transactions(1 + d.IntN(4)), number: d.IntN(6)})
	}
	return d.plan
}

func oneOf[T any](d *drawer, values ...T) T { return values[d.IntN(len(values))] }

func (d *drawer) oneIn(n int) bool { return d.IntN(n) == 0 }

func (d *drawer) action() action {
	a := oneOf(d, actions...)
	// Serve remembers only a start at "new". A consumer with "last" that is created again skips events by design.
	if d.service.start == startLast && (a == deleteAll || a == deleteOne) {
		return restart
	}
	if d.service.headersOnly && a == dropPayloads {
		return catchUp
	}
	return a
}

func (d *drawer) transactions(n int) (all []transaction) {
	for range n {
		tx := transaction{client: oneOf(d, clients...), payloadType: d.column}
		if d.oneIn(4) {
			tx.payloadType = oneOf(d, "", "", "text", "bytea")
		}
		for range 1 + d.IntN(3) {
			tx.events = append(tx.events, d.draft(tx.assumedType()))
		}
		all = append(all, tx)
	}
	return all
}

func (d *drawer) draft(assumedType string) draft {
	e := draft{topic: oneOf(d, topics...), aggregate: fmt.Sprint("order-", d.IntN(8)), headers: oneOf(d, headerSets...)}
	e.payload = oneOf(d, payloads...)
	if !d.oneIn(20) { // most payloads fit, so that most transactions commit
		fitting := slices.DeleteFunc(slices.Clone(payloads), func(p []byte) bool { return !fits(d.column, p) || !fits(assumedType, p) })
		e.payload = oneOf(d, fitting...)
	}
	// The reference names this limit: nats.go passes no message with that header to a consumer without payloads.
	if d.service.headersOnly && len(e.payload) > 0 && e.headers["Status"] != "" {
		e.headers = nil
	}
	if d.oneIn(3) {
		e.mistake = oneOf(d, mistakes...)
	}
	return e
}

// fits reports whether a column of a type can hold a payload.
func fits(column string, payload []byte) bool {
	isText := utf8.Valid(payload) && bytes.IndexByte(payload, 0) < 0
	switch column {
	case "bytea":
		return true
	case "text":
		return isText
	}
	return isText && json.Valid(payload)
}
