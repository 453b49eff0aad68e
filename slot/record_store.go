package slot

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/text/quote"
)

// recordSection holds a stateCopy. It is decoded in this package, so that a damaged one can be overwritten.
// Its name is part of the stored format.
var recordSection = state.Section[json.RawMessage]{Name: "mark", Version: 1}

// recordKey stands in for the slot's name: the slots of a publication share one record. No slot name contains a space.
func (c Config) recordKey() string { return "publication " + c.Publication }

// recordLock is the advisory lock that every release takes to change the record.
const recordLock = 0x72656c6179 // "relay"

// delegatedSQL is the condition that a role other than the owner of publication p may update the state's sections.
const delegatedSQL = `EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace,
			aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) a
		WHERE n.nspname = 'relay_state' AND c.relname = 'slots' AND a.privilege_type = 'UPDATE'
			AND (a.grantee = 0 OR NOT pg_has_role(a.grantee, p.pubowner, 'USAGE')))`

// MayRecord reports whether the role can write at least one copy of the record.
func (p *Publication) MayRecord() bool { return p.MayComment || p.catalog().Access.Update }

// KeepsLedger reports whether the role has all privileges on schema relay_state.
func (s State) KeepsLedger() bool {
	return s.Publication != nil && s.Publication.catalog().Access.Write
}

// GrantAdvice returns what lets the role write the record.
func (s State) GrantAdvice(cfg Config) string {
	if s.Publication != nil && s.Publication.catalog().Access.Exists {
		return state.GrantSQL(s.Role)
	}
	return cfg.Command("relay doctor") + "  # prints the statements that create and grant schema relay_state"
}

// readPublication reads the publication's comment, its catalog rows and the role's privileges, but not the record's
// copy in relay_state. The statements in first run before that query, in the same round trip. The error is
// pgx.ErrNoRows if there is no such publication.
func readPublication(ctx context.Context, conn *pgx.Conn, cfg Config, first ...state.Statement) (*Publication, error) {
	rows, err := state.Send(ctx, conn, append(first, state.Statement{
		SQL: `SELECT coalesce(obj_description(p.oid, 'pg_publication'), ''), pg_has_role(p.pubowner, 'USAGE'),
			p.pubviaroot, ` + catalogDocument + ` FROM pg_publication p WHERE p.pubname = $1::name`,
		Args: []any{cfg.Publication},
	})...)
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return nil, pgx.ErrNoRows
	}
	row := rows[0]
	p := &Publication{Comment: string(row[0]), MayComment: string(row[1]) == "t", ViaRoot: string(row[2]) == "t", details: &catalog{}}
	return p, json.Unmarshal(row[3], p.details)
}

// load reads the record's copy in relay_state into p.stored, if the role can read it, and sets p.merged to its merge
// with the comment. If relay_state turns out to be unavailable, load notes in p that the role can neither read nor
// update it.
func (p *Publication) load(ctx context.Context, conn *pgx.Conn, cfg Config) error {
	if a := &p.details.Access; a.Read {
		switch r, err := recordSection.Load(ctx, conn, cfg.recordKey()); {
		case errors.Is(err, state.ErrUnavailable):
			a.Read = false
			a.Update = false
		case err != nil:
			return err
		default:
			p.stored = string(r.Value)
		}
	}
	p.merged = &mergedRecord{comment: p.Comment, record: p.merge()}
	return nil
}

// ReadMark returns the present record, without the rest of [Inspect].
func ReadMark(ctx context.Context, conn *pgx.Conn, cfg Config) (Mark, error) {
	p, err := readPublication(ctx, conn, cfg)
	if err == nil {
		err = p.load(ctx, conn, cfg)
	}
	if err != nil {
		return Mark{}, err
	}
	return p.Mark(), nil
}

// updateRecord changes the slot's record, and is the only write path. In one transaction and under recordLock it merges
// the two copies, in the publication's comment and in relay_state, lets change edit the result, and writes each copy
// that the role can write.
func updateRecord(ctx context.Context, conn *pgx.Conn, cfg Config, change func(*Publication, *Mark) error) error {
	p, err := prepareWrite(ctx, conn, cfg)
	if err != nil {
		return err
	}
	if p.details.Access.Update {
		err := recordSection.Update(ctx, conn, cfg.recordKey(), func(r *state.Record[json.RawMessage]) error {
			return rewrite(ctx, conn, cfg, &r.Value, change)
		})
		if !errors.Is(err, state.ErrUnavailable) {
			return err
		}
	}
	// The copy in relay_state cannot be written, so only the comment is changed.
	return state.Write(ctx, conn, func(pgx.Tx) error { return rewrite(ctx, conn, cfg, nil, change) })
}

// prepareWrite reads the publication, to learn which copies of the record the role can write. A role that cannot write
// the comment needs the copy in relay_state, so prepareWrite tries to create that schema if it is missing.
func prepareWrite(ctx context.Context, conn *pgx.Conn, cfg Config) (*Publication, error) {
	p, err := readPublication(ctx, conn, cfg)
	if err != nil {
		return nil, err
	}
	if p.MayComment || p.details.Access.Exists {
		return p, nil
	}
	err = state.Ensure(ctx, conn, cfg.Publication)
	if err == nil {
		return readPublication(ctx, conn, cfg)
	}
	if errors.Is(err, state.ErrUnavailable) || refusedForGood(err) {
		return p, nil // the write of the comment reports the missing privilege
	}
	return nil, err
}

// changeRecord applies a change to the slot's record. If the server refuses the write for good, as for a missing
// privilege, that is no error: changeRecord then returns the change as a statement for the publication's owner. Every
// other failure is an error.
func (s State) changeRecord(ctx context.Context, conn *pgx.Conn, cfg Config, change func(*Mark)) (ownerSQL string, err error) {
	err = updateRecord(ctx, conn, cfg, func(_ *Publication, m *Mark) error {
		change(m)
		return nil
	})
	switch {
	case err == nil:
		return "", nil
	case refusedForGood(err):
		return s.statementFor(cfg, change), nil
	}
	return "", fmt.Errorf("record the state of slot %q: %w", cfg.Slot, err)
}

// refusedForGood reports whether the server has answered a write with an error that another attempt would meet again.
func refusedForGood(err error) bool {
	// Connection, transaction state, rollback, resources, object state, and operator intervention.
	passing := []string{"08", "25", "40", "53", "55", "57"}
	code := sqlState(err)
	return code != "" && !slices.Contains(passing, code[:2])
}

// rewrite locks and reads the slot's record, applies change, and writes the result unless the copies have it already.
// It runs in updateRecord's transaction.
//
// section has the record's copy in relay_state, and receives the new one for the caller to store. If section is nil,
// that copy cannot be written. Then rewrite writes the comment even if the role may not, so that the server's refusal
// is the error.
func rewrite(ctx context.Context, conn *pgx.Conn, cfg Config, section *json.RawMessage, change func(*Publication, *Mark) error) error {
	p, err := readPublication(ctx, conn, cfg, state.Statement{SQL: fmt.Sprintf("SELECT pg_advisory_xact_lock(%d)", recordLock)})
	if err != nil {
		return err
	}
	if section != nil { // it was read under its own lock
		p.stored = string(*section)
	} else if err := p.load(ctx, conn, cfg); err != nil {
		return err
	}
	m := p.Mark()
	before := m.String()
	if err := change(p, &m); err != nil {
		return err
	}
	if m.String() == before && p.inStep(m) { // there is nothing to write
		return nil
	}
	return p.writeCopies(ctx, conn, cfg, m, section)
}

// writeCopies puts the record m, with a new revision, into section, which is its copy for relay_state. It also writes
// m into the publication's comment if the role may. With a nil section it writes only the comment, permitted or not.
func (p *Publication) writeCopies(
	ctx context.Context, conn *pgx.Conn, cfg Config, m Mark, section *json.RawMessage,
) (err error) {
	writeComment := func() error {
		p.Comment = p.commentWith(m)
		_, err := conn.Exec(ctx, commentSQL(cfg, p.Comment))
		return err
	}
	if section == nil { // the copy in relay_state cannot be written
		return writeComment()
	}
	// The clock keeps revisions apart even after both copies were erased.
	m.Revision = max(m.Revision+1, time.Now().UnixMicro())
	if p.MayComment {
		if err := writeComment(); err != nil {
			return err
		}
	}
	*section, err = json.Marshal(stateCopy{Mark: m, Comment: digest(p.Comment)})
	return err
}

// inStep reports whether the record m needs no write: each copy that the role can write, the comment or the one in
// relay_state, has it already. The copy in relay_state must also have the digest of the present comment, which shows
// that it has merged that comment.
func (p *Publication) inStep(m Mark) bool {
	stored, _ := p.stateCopy()
	text := m.String()
	commentIsStale := p.MayComment && p.Comment != text && p.Comment != p.commentWith(m)
	if commentIsStale {
		return false
	}
	if !p.catalog().Access.Update {
		return true
	}
	return stored.Comment == digest(p.Comment) && stored.Mark.String() == text
}

func commentSQL(cfg Config, comment string) string {
	return "COMMENT ON PUBLICATION " + pgx.Identifier{cfg.Publication}.Sanitize() + " IS " + quote.SQL(comment)
}

// deleteStateCopy deletes the state's copy. One that the role cannot delete makes the next slot begin with a gap.
func deleteStateCopy(ctx context.Context, conn *pgx.Conn, cfg Config, p *Publication) error {
	if p.stored == "" {
		return nil
	}
	if err := state.Forget(ctx, conn, cfg.recordKey()); !errors.Is(err, state.ErrUnavailable) {
		return err
	}
	return nil
}
