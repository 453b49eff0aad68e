// Package pgmodel is a model of a PostgreSQL server with one outbox table, one publication and one logical slot. It
// speaks the replication protocol over connections of simnet.
package pgmodel

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/sim/history"
	"github.com/relay/relay/test/sim/simnet"
)

// System is the cluster's system identifier.
const System = "7412345678901234567"

// Row is one row of the outbox.
type Row struct {
	ID, Topic, Payload, Aggregate, Sequence, Headers string
}

// Tx is a committed transaction.
type Tx struct {
	Rows   []Row
	Others int // number of rows in another table, between the rows of the outbox
	Shape  int // version of the outbox table at the first row
	DDL    int // index of the row before which the table changes to its next version; 0: no change

	// The server sets these fields.
	XID         uint32
	Commit, End pglogrepl.LSN
	At          time.Time
}

// Config configures a server.
type Config struct {
	Slot        slot.Config
	Polite      bool          // no random DDL and no random keepalives
	Major       int           // major version
	Chatter     float64       // probability of a keepalive between two messages
	Ahead       bool          // a keepalive inside a transaction reports the end of the WAL, beyond the transaction
	Pace        time.Duration // longest pause between two messages
	ReleaseTime time.Duration // time until the slot of a lost session is free again
}

// Observer learns what happens. Its methods are called with the server's lock held.
type Observer interface {
	Committed(tx *Tx)
	Forgotten(after pglogrepl.LSN)
	// SessionBegan returns a func that receives the status updates of a new session.
	SessionBegan(client string) func(u history.Update, end pglogrepl.LSN)
}

// Server is the model. Its methods are safe for concurrent use.
type Server struct {
	Proc *simnet.Process
	cfg  Config
	obs  Observer
	log  *history.Log

	mu       sync.Mutex
	rng      *rand.Rand
	changed  chan struct{}
	wal      []*Tx // the transactions on this timeline, in commit order
	end      pglogrepl.LSN
	xid      uint32
	shape    int
	state    state
	sessions []*session
	nextPID  uint32

	refuses      bool // new connections and inspections fail
	unpublished  bool
	standbyNames string

	missing, lost bool
	comment       string // of the publication
	confirmed     pglogrepl.LSN
	durable       pglogrepl.LSN // the value of confirmed after a crash
	holder        *session
}

type state uint8

const (
	up state = iota
	stopping
	down
)

// New returns a running server with a new slot.
func New(cfg Config, obs Observer, log *history.Log, rng *rand.Rand) *Server {
	const first = pglogrepl.LSN(0x1_5000_0000)
	s := &Server{
		cfg: cfg, obs: obs, log: log, rng: rng, changed: make(chan struct{}),
		end: first, confirmed: first, durable: first, nextPID: 1000,
	}
	s.Proc = simnet.NewProcess("postgres", s.serve)
	return s
}

func (s *Server) signal() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// Commit commits a transaction. It returns false if the server is not up.
func (s *Server) Commit(tx *Tx) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state != up {
		return false
	}
	s.xid++
	tx.XID, tx.At = s.xid, time.Now()
	tx.Shape = s.shape
	if len(tx.Rows) > 1 && !s.cfg.Polite && s.shape != unfit && s.rng.IntN(8) == 0 {
		tx.DDL = 1 + s.rng.IntN(len(tx.Rows)-1)
	}
	if tx.DDL > 0 {
		s.shape = (s.shape + 1) % unfit
	}
	tx.Commit = s.end + pglogrepl.LSN(8*(1+s.rng.IntN(40)*(1+len(tx.Rows))))
	tx.End = tx.Commit + pglogrepl.LSN(8*(1+s.rng.IntN(8)))
	s.end = tx.End
	s.wal = append(s.wal, tx)
	s.obs.Committed(tx)
	s.signal()
	return true
}

// Neighbours writes WAL without changes for the slot.
func (s *Server) Neighbours() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state == up {
		s.end += pglogrepl.LSN(8 * (1 + s.rng.IntN(2000)))
		s.signal()
	}
}

// Checkpoint runs a checkpoint, which may make the confirmed LSN durable.
func (s *Server) Checkpoint() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.checkpoint()
}

// checkpoint writes the slot to disk if PostgreSQL counts it as changed. Before version 17 a confirmation alone did not
// count as a change, not even at a shutdown.
func (s *Server) checkpoint() {
	if s.cfg.Major >= 17 || s.cfg.Polite || s.rng.IntN(2) == 0 {
		s.durable = s.confirmed
	}
}

// Confirmed returns the slot's confirmed LSN.
func (s *Server) Confirmed() pglogrepl.LSN {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.confirmed
}

// WAL returns the number of transactions on this timeline.
func (s *Server) WAL() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.wal)
}

// Up reports whether the server is neither stopping nor down.
func (s *Server) Up() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state == up
}

func (s *Server) chance(n int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rng.IntN(n) == 0
}

var errUnreachable = errors.New("the server is unreachable")

// Inspect returns the state of slot, publication and table for a process.
func (s *Server) Inspect(ctx context.Context, p *simnet.Process) (slot.State, error) {
	if err := p.Gate(); err != nil {
		return slot.State{}, err
	}
	if err := s.Proc.GateContext(ctx); err != nil {
		return slot.State{}, err
	}
	if !s.pause(ctx, time.Millisecond) {
		return slot.State{}, fmt.Errorf("read the catalogue: %w", context.Cause(ctx))
	}
	if err := p.Gate(); err != nil {
		return slot.State{}, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state == stopping {
		return slot.State{}, pgError("57P03", "the database system is shutting down")
	}
	if s.state == down || s.refuses {
		return slot.State{}, errUnreachable
	}
	return s.catalogue(), nil
}

func (s *Server) pause(ctx context.Context, most time.Duration) bool {
	s.mu.Lock()
	d := time.Duration(s.rng.Int64N(int64(most)))
	s.mu.Unlock()
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}
