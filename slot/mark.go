package slot

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/quote"
	"github.com/relay/relay/outbox"
)

// Mark is relay's part of the publication's comment. PostgreSQL does not know since when relay has served a table, and
// where a slot begins, so Create writes it here.
type Mark struct {
	Tables map[string]time.Time `json:"tables"` // since when relay serves each table, by outbox.Table.String
	Slots  map[string]Begin     `json:"slots"`  // by name
	// Serves has the tables of each slot, by its name. No relay confirms past a row of one without delivering it.
	Serves map[string]Relations `json:"serves,omitempty"`
	// Ledgers has the slots that keep a ledger.
	Ledgers []string `json:"ledgers,omitempty"`
	// Parked has the ids of events that relay has left out because they can never be stored: see [Park]. It is the last
	// part of the text, which the statements of this package rely on, also those of earlier versions.
	Parked []string `json:"parked,omitempty"`

	later later
}

// Begin is the begin of a slot: it delivers what commits from LSN on. A row that was created before At may be older.
type Begin struct {
	LSN      JSONLSN   `json:"lsn"`
	Timeline string    `json:"timeline"`
	At       time.Time `json:"at"` // by the server's clock, read once the slot was ready
	Stream   Stream    `json:"stream,omitzero"`
	// Gap means that another slot served the table before. Rows that committed between the two are in the table only.
	Gap bool `json:"gap,omitempty"`
	// Settled means that no row from before the slot must be sent: there was none, or a person has looked after them.
	Settled bool `json:"settled,omitempty"`

	later later
}

// Stream is the stream that the relay writes to. One of the same name that was made at another time lacks what this one
// had.
type Stream struct {
	Name    string    `json:"name"`
	Created time.Time `json:"created"`
}

// Is reports whether both are the same stream.
func (s Stream) Is(other Stream) bool { return s.Name == other.Name && s.Created.Equal(other.Created) }

// markWord begins the mark. Relay keeps any other text before it.
const markWord = "relay: "

// parseMark returns the mark in a comment, empty if there is none, and the text before it. The text and the names and
// ids in the mark may contain the word that begins a mark.
func parseMark(comment string) (m Mark, others string) {
	for at := 0; ; at += len(markWord) {
		next := strings.Index(comment[at:], markWord+"{")
		if next < 0 {
			return Mark{}, comment
		}
		at += next
		if json.Unmarshal([]byte(comment[at+len(markWord):]), &m) == nil {
			return m, comment[:at]
		}
		m = Mark{}
	}
}

// Mark returns the mark in the publication's comment.
func (p *Publication) Mark() Mark {
	m, _ := parseMark(p.Comment)
	return m
}

// Begin returns the begin of the slot, and false if the publication's comment does not have it.
func (s State) Begin(cfg Config) (Begin, bool) {
	if s.Publication == nil {
		return Begin{}, false
	}
	b, marked := s.Publication.Mark().Slots[cfg.Slot]
	return b, marked
}

// Replaced reports whether somebody has dropped the slot and made it again, which PostgreSQL does not tell. The proof is
// an event in the stream that another slot of this name has sent. Either it is older than the note of the slot's begin:
// the publication was made again, too. Or it is younger, but by the server's statistics the slot has not sent any
// transaction yet, although it begins behind that event. After a crash or a failover the statistics are gone, and
// Replaced reports false.
func (s State) Replaced(cfg Config, from outbox.Origin, sent outbox.Position, committed time.Time) bool {
	begin, marked := s.Begin(cfg)
	if s.Publication == nil || s.Slot == nil || s.Slot.ConfirmedFlushLSN == nil || marked && begin.Timeline != s.Timeline ||
		from != (outbox.Origin{Slot: cfg.Slot, System: s.SystemID}) {
		return false
	}
	if marked && sent.CommitLSN < pglogrepl.LSN(begin.LSN) {
		for _, since := range s.Publication.Mark().Tables {
			if !committed.Before(since) {
				return false
			}
		}
		return !begin.Gap && !begin.Settled
	}
	return sent.CommitLSN < *s.Slot.ConfirmedFlushLSN && s.Slot.UnusedSince != nil && committed.After(*s.Slot.UnusedSince)
}

// RenewSQL returns the statement that notes the slot's present position as its begin.
func (s State) RenewSQL(cfg Config) string {
	return s.MarkSQL(cfg, s.beginAt(*s.Slot.ConfirmedFlushLSN, true))
}

func (s State) beginAt(lsn pglogrepl.LSN, gap bool) Begin {
	return Begin{LSN: JSONLSN(lsn), Timeline: s.Timeline, At: s.At, Stream: s.Stream, Gap: gap}
}

// ServedSince returns since when a relay serves the table that came last, zero if it has served none.
func (s State) ServedSince(cfg Config) (last time.Time) {
	if s.Publication == nil {
		return last
	}
	mark := s.Publication.Mark()
	for cfg := range s.Each(cfg) {
		if since := mark.Tables[cfg.Table.String()]; since.After(last) {
			last = since
		}
	}
	return last
}

// Served reports whether a relay has served one of the tables. Then a new slot leaves a gap behind the old one.
func (s State) Served(cfg Config) bool { return s.Streamed || !s.ServedSince(cfg).IsZero() }

// make returns the command that makes what is missing of slot and publication.
func (s State) make(cfg Config) string {
	if s.Served(cfg) {
		return cfg.repair()
	}
	return cfg.Command("relay setup")
}

// MarkSQL returns the statement that notes the begin of the slot. It keeps the notes on other slots and tables, and the
// ids of the events that are parked when it runs.
func (s State) MarkSQL(cfg Config, b Begin) string {
	var comment string
	if s.Publication != nil {
		comment = s.Publication.Comment
	}
	m, others := editMark(comment)
	s.claim(cfg, &m)
	for cfg := range s.Each(cfg) {
		if since, served := m.Tables[cfg.Table.String()]; !served || b.At.Before(since) {
			m.Tables[cfg.Table.String()] = b.At
		}
	}
	m.Slots[cfg.Slot] = b
	return m.sql(cfg, others)
}

// editMark is parseMark for a caller that changes the mark.
func editMark(comment string) (m Mark, others string) {
	if m, others = parseMark(comment); m.Tables == nil || m.Slots == nil {
		m.Tables, m.Slots = map[string]time.Time{}, map[string]Begin{}
	}
	return m, others
}

// sql returns the statement that writes the mark behind other text, with the ids that are parked when it runs.
func (m Mark) sql(cfg Config, others string) string {
	m.Parked = nil
	head := strings.TrimSuffix(others+m.String(), "}")
	return commentSQL(cfg, quote.SQL(head)+` || coalesce(substring(c FROM ',"parked":[[].*'), '}')`)
}

// String returns the mark as the comment has it.
func (m Mark) String() string {
	text, err := json.Marshal(m)
	if err != nil {
		panic(err) // strings and times can always be encoded
	}
	return markWord + string(text)
}

// commentSQL returns a statement that writes the publication's comment: an SQL expression of c, the comment when the
// statement runs. A person may run it long after relay has printed it.
func commentSQL(cfg Config, expression string) string {
	name := quote.SQL(cfg.Publication)
	body := fmt.Sprintf(" DECLARE c text; BEGIN PERFORM pg_advisory_xact_lock(%d); "+
		"SELECT obj_description(oid, 'pg_publication') INTO c FROM pg_publication WHERE pubname = %s; "+
		"EXECUTE format('COMMENT ON PUBLICATION %%I IS %%L', %s, %s); END ", markLock, name, name, expression)
	tag := "$relay$"
	for strings.Contains(body, tag) {
		tag = "$x" + tag[1:]
	}
	return "DO " + tag + body + tag + ";"
}

// SettledSQL returns the statement which notes that no row from before the slot must be sent. Then retention deletes
// these rows like all others. Empty if that is noted, or if the slot's begin is not known.
func (s State) SettledSQL(cfg Config) string {
	b, marked := s.Begin(cfg)
	if !marked || b.Settled {
		return ""
	}
	b.Settled = true
	return s.MarkSQL(cfg, b)
}

// markLock is the advisory lock for a change of the mark, so that concurrent changes keep each other's notes.
const markLock = 0x72656c6179 // "relay"

const commentOf = `SELECT coalesce(obj_description(oid, 'pg_publication'), '') FROM pg_publication WHERE pubname = $1`

// remark changes the mark. write gets the publication's present comment, and returns the statement that changes it; "" if
// nothing changes.
func remark(ctx context.Context, conn *pgx.Conn, cfg Config, write func(comment string) (string, error)) error {
	return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, `SELECT pg_advisory_xact_lock($1)`, markLock); err != nil {
			return err
		}
		var comment string
		if err := tx.QueryRow(ctx, commentOf, cfg.Publication).Scan(&comment); err != nil {
			return err
		}
		statement, err := write(comment)
		if err == nil && statement != "" {
			_, err = tx.Exec(ctx, statement)
		}
		return err
	})
}

// mark notes the begin of the slot. Only the maker of the slot replaces an earlier note. If this role may not comment
// on the publication, mark returns the statement for the owner.
func (s State) mark(ctx context.Context, conn *pgx.Conn, cfg Config, b Begin, maker bool) (ownerSQL string) {
	err := remark(ctx, conn, cfg, func(comment string) (string, error) {
		s.Publication = &Publication{Comment: comment}
		if _, marked := s.Begin(cfg); marked && !maker {
			return "", nil
		}
		return s.MarkSQL(cfg, b), nil
	})
	if err != nil {
		return s.MarkSQL(cfg, b)
	}
	return ""
}

// JSONLSN is an LSN that is written into JSON as PostgreSQL writes it: "0/16B3748".
type JSONLSN pglogrepl.LSN

// UnmarshalText reads an LSN.
func (l *JSONLSN) UnmarshalText(text []byte) error {
	lsn, err := pglogrepl.ParseLSN(string(text))
	*l = JSONLSN(lsn)
	return err
}

// MarshalText writes the LSN.
func (l JSONLSN) MarshalText() ([]byte, error) { return []byte(pglogrepl.LSN(l).String()), nil }
