package pgmodel

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/sim/simnet"
)

func pgError(code, message string) error {
	return &pgconn.PgError{Severity: "FATAL", Code: code, Message: message}
}

// catalogue returns the state of slot, publication and table, like slot.Inspect. The caller holds the lock.
func (s *Server) catalogue() slot.State {
	flush := s.end
	if s.comment == "" {
		s.comment = slot.Mark{Slots: map[string]slot.Begin{s.cfg.Slot.Slot: {Settled: true}}}.String()
	}
	st := slot.State{
		Where: "model", At: time.Now(), ServerVersion: 170000, SystemID: System, WALLevel: "logical", Database: "app",
		Role: "relay", CanReplicate: true, FlushLSN: &flush, Slots: 1, MaxSlots: 10, MaxWALSenders: 10,
		Publication: &slot.Publication{Insert: true, ViaRoot: true, OlderThanSlot: true, MayComment: true, Comment: s.comment},
	}
	table := slot.Table{Name: s.cfg.Slot.Tables[0], OID: OutboxOID, Kind: "r", HasIdentity: true, Member: true, Published: true}
	for _, name := range shapes[s.shape] {
		table.Columns, table.Sent = append(table.Columns, slot.Column{Name: name, Type: "text"}), append(table.Sent, name)
	}
	if s.unpublished {
		table.Member = false
		table.Published = false
		table.Sent = nil
	}
	st.Synchronous.Names = s.standbyNames
	st.Tables = []slot.Table{table}
	if s.missing {
		return st
	}
	confirmed := s.confirmed
	st.Slot = &slot.Slot{
		Name: s.cfg.Slot.Slot, Plugin: "pgoutput", Type: "logical", Database: "app",
		RestartLSN: &confirmed, ConfirmedFlushLSN: &confirmed, WALStatus: "reserved",
	}
	if s.lost {
		st.Slot.WALStatus = "lost"
	}
	if s.holder != nil {
		pid := int32(s.holder.pid)
		st.Slot.Active, st.Slot.ActivePID = true, &pid
	}
	return st
}

// Record changes the mark, like slot.State.Record.
func (s *Server) Record(ctx context.Context, p *simnet.Process, state slot.State, gap string) error {
	if _, err := s.Inspect(ctx, p); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	state.Publication = s.catalogue().Publication
	mark, _ := state.Recorded(s.cfg.Slot, gap)
	s.comment = mark.String()
	return nil
}

// Table returns what a client reads from the outbox table: the transactions with their rows, and then the end of the
// WAL. ok is false if the server is not up.
func (s *Server) Table() (transactions []*Tx, end pglogrepl.LSN, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.wal), s.end, s.state == up
}

// Decoder returns a decoder that has read the columns of the outbox table.
func Decoder(table outbox.Table, template outbox.Template) *outbox.Decoder {
	d := outbox.NewDecoder([]outbox.Table{table}, outbox.Layout{Subject: template})
	if err := d.Relation(relation(OutboxOID, table.Name, shapes[0])); err != nil {
		panic(err)
	}
	return d
}

// Insert returns the row as a message for a decoder of Decoder.
func (r Row) Insert() []byte { return insert(OutboxOID, r.values(shapes[0])...) }
