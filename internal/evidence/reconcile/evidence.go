package reconcile

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/history"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// Evidence is all that a comparison has read. Its methods give the facts for the rules, and use no connection.
type Evidence struct {
	Selection Selection
	Rows      *rowset.Set
	Skipped   []rowset.Skipped
	progress  rowset.Progress

	// From before the rows were read.
	State        servers.Observation // without the stream until that is read, and if NATS is not asked
	begin        slot.Begin          // where the slot began, by its record
	recorded     bool                // the slot's record has begin
	streamBefore ledger.Observation  // zero if NATS is not asked
	hadChunks    bool                // the ledger was not empty

	// How far the slot has come.
	SlotGone    bool                   // it will deliver nothing more
	Unconfirmed int64                  // bytes of WAL before the end of the rows that it has not confirmed
	Late        bool                   // it is not known which events that WAL holds
	passed      uint32                 // it has confirmed all transactions that are older; 0 if not known
	backlog     *extsort.Sorter[proof] // the events that it has yet to deliver

	Observed    ledger.Observation     // the stream, after it was read
	NeverServed bool                   // neither server has a trace of a relay for these tables
	proofs      *extsort.Sorter[proof] // the backlog, entries and messages of the present look, by id
	look
}

// look is what one look at ledger and stream has shown, apart from the proofs. A comparison can take a second, wider
// look, and Comparison.read then resets all of this.
type look struct {
	// firstLook means that only the evidence around the rows' times is read. That is enough to settle a row, and for no
	// other verdict.
	firstLook bool
	fromLedger
	fromStream
	slotRule
	history history.Facts // set by collectHistory
	past    verdict.Past  // set by conclude; verdictsWithoutStream sets a provisional one
}

// fromLedger is what readLedger has found.
type fromLedger struct {
	NoLedger error      // why it cannot be had, nil if it can
	LastKey  stream.Key // the id of the last event with a receipt, if a lost slot has left holes

	header      ledger.Header // as stored, with this comparison's observations of the stream and their losses
	index       ledger.Index
	losses      StreamCheck   // that the stored header lacks, until write has stored them
	accounted   ledger.Ranges // the sequences that the ledger is known to account for; grows with what is written
	baselines   []string      // the tables whose pre-existing rows the ledger lists
	hasBaseline []bool        // for each of Rows.Tables
	receipt     *ledger.Entry // the result of lastReceipt; nil until that has looked it up

	// The slot's record stands in for the ledger's notes on parked events.
	parked map[stream.Key]string // their ids, by key
	reused map[stream.Key]bool   // see [slot.Mark.Reused]
}

// fromStream is what readStream has found, and what conclude derives from the messages.
type fromStream struct {
	Unreadable error          // why it cannot be had, nil if it can
	Newest     stream.Message // of those that the slot's relay has sent

	// newestOwn leaves out the messages of another cluster whose slot has the same name, which Newest includes.
	newestOwn stream.Message

	bound        uint64        // the last sequence once the slot had passed the rows
	scanned      ledger.Ranges // the sequences that were read
	messagesRead uint64
	// lastHole is the highest sequence up to bound whose message is gone and that the ledger does not account for, 0 if
	// there is none. Without a hole, a row that lacks evidence was never stored.
	lastHole uint64
	// firstHole is the lowest such sequence, and holeCount is no less than their number.
	firstHole, holeCount uint64

	firstOwn  time.Time         // the commit of the first message that a relay of this slot wrote
	timelines history.Timelines // filled by follow, readForks and survey
	errForks  error             // why the timeline history could not be read
	pruning   history.Pruning   // filled by survey
}

// slotRule has the facts by which the slot can stand in for receipts: see [verdict.SlotRule].
type slotRule struct {
	sameMembers  bool   // the publication has had the tables ever since begin was noted
	slotDistrust string // why the slot cannot stand in for receipts, "" if it can
	holesEnd     int64  // every absent message was stored before, in Unix microseconds
	afterHoles   uint32 // the oldest transaction with a row whose message follows the holes; 0 if there is none
}

// proof is a piece of evidence about an event id, with where it was found.
type proof struct {
	Key stream.Key
	verdict.Evidence
	lsn pglogrepl.LSN // the commit LSN of a message that this slot sent from this cluster

	duplicate  bool // see ledger.Entry.Duplicate
	own        bool // a message of this slot's relay
	ofLineage  bool // a message of this slot from this cluster, or from the one that the database was copied from
	onPrefix   bool // a message under relay's subject prefix
	outOfOrder bool // a message that follows one with a later position, and no restore explains that
}

func byKey(a, b proof) int {
	if by := bytes.Compare(a.Key[:], b.Key[:]); by != 0 {
		return by
	}
	return cmp.Compare(a.Sequence, b.Sequence)
}

func (p *proof) stream() ledger.StreamID { return ledger.StreamID(p.Stream) }

func (p *proof) entry() ledger.Entry {
	return ledger.Entry{Sequence: p.Sequence, Committed: p.Committed}
}

// add keeps a proof unless it is about a row that was not selected. A message without a selected row can still be an
// anomaly, or that of a rolled-back transaction.
func (e *Evidence) add(p proof) {
	mayBeOrphan := p.Source == verdict.Message && e.Selection.BeyondHorizon()
	if e.Selection.ReadsStream() || mayBeOrphan || e.Rows.MayHave(p.Key) {
		e.proofs.Add(p)
	}
}

func (e *Evidence) streamID() ledger.StreamID { return ledger.IDOf(e.Observed.Created) }

// HasLedger reports whether the ledger could be read. If not, NoLedger says why.
func (e *Evidence) HasLedger() bool { return e.NoLedger == nil }

// fullyRecorded reports whether there is a ledger, and it notes no sequences from before receipts were written.
func (e *Evidence) fullyRecorded() bool { return e.HasLedger() && e.header.UnrecordedThrough == 0 }

// Index returns the segments of the ledger, which the next slice of a walk need not read again.
func (e *Evidence) Index() ledger.Index { return e.index }

// ReadThrough returns the sequence up to which the comparison knows the stream.
func (e *Evidence) ReadThrough() uint64 { return e.bound }

// Unaccounted returns the smallest range around those sequences of r that the ledger does not account for.
func (e *Evidence) Unaccounted(r ledger.Range) ledger.Range { return e.accounted.Lacks(r) }

// AccountedAfter returns the sequence up to which the ledger goes on without a gap from a given one.
func (e *Evidence) AccountedAfter(sequence uint64) uint64 {
	if open := e.Unaccounted(ledger.Range{First: sequence + 1, Last: e.bound}); !open.Empty() {
		return open.First - 1
	}
	return max(sequence, e.bound)
}

// ReadWholeLedger reports whether the first look was not enough.
func (e *Evidence) ReadWholeLedger() bool { return !e.firstLook }

// LacksBaseline reports whether the ledger has yet to list the pre-existing rows of a table.
func (e *Evidence) LacksBaseline() bool {
	return slices.Contains(e.hasBaseline, false)
}
