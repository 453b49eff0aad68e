package slot

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/quote"
	"github.com/relay/relay/internal/state"
)

// markSection holds a storedMark. It is decoded in this package, so that a damaged one can be overwritten.
var markSection = state.Section[json.RawMessage]{Name: "mark", Version: 1}

// markKey stands in for the slot's name: the slots of a publication share one mark. No slot name contains a space.
func (c Config) markKey() string { return "publication " + c.Publication }

// markLock is the advisory lock that every release takes to change the mark.
const markLock = 0x72656c6179 // "relay"

// delegatedSQL is the condition that a role other than the owner of publication p may update the state's sections.
const delegatedSQL = `EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace,
			aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) a
		WHERE n.nspname = 'relay_state' AND c.relname = 'slots' AND a.privilege_type = 'UPDATE'
			AND (a.grantee = 0 OR NOT pg_has_role(a.grantee, p.pubowner, 'USAGE')))`

// MayRecord reports whether the role can write at least one copy of the mark.
func (p *Publication) MayRecord() bool { return p.MayComment || p.catalog().Access.Update }

// KeepsLedger reports whether the role has all privileges on schema relay_state.
func (s State) KeepsLedger() bool {
	return s.Publication != nil && s.Publication.catalog().Access.Write
}

// GrantAdvice returns what lets the role write the mark.
func (s State) GrantAdvice(cfg Config) string {
	if s.Publication != nil && s.Publication.catalog().Access.Exists {
		return state.GrantSQL(s.Role)
	}
	return cfg.Command("relay doctor") + "  # prints the statements that create and grant schema relay_state"
}

// readPublication reads the catalog's part of what [Publication.Mark] needs. The statements in first precede that in the same
// round trip.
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

// load adds the state's copy of the mark, if the role can read it, and merges the two.
func (p *Publication) load(ctx context.Context, conn *pgx.Conn, cfg Config) error {
	if a := &p.details.Access; a.Read {
		switch r, err := markSection.Load(ctx, conn, cfg.markKey()); {
		case errors.Is(err, state.ErrUnavailable):
			a.Read, a.Update = false, false
		case err != nil:
			return err
		default:
			p.stored = string(r.Value)
		}
	}
	p.merged = &mergedMark{comment: p.Comment, mark: p.merge()}
	return nil
}

// update is the only write path. In one transaction and under markLock it merges both copies of the mark, lets change edit
// the result, and writes each copy that the role can write.
func update(ctx context.Context, conn *pgx.Conn, cfg Config, change func(*Publication, *Mark) error) error {
	p, err := readPublication(ctx, conn, cfg)
	if err == nil && !p.MayComment && !p.details.Access.Exists {
		switch err = state.Ensure(ctx, conn, cfg.Publication); {
		case err == nil:
			p, err = readPublication(ctx, conn, cfg)
		case errors.Is(err, state.ErrUnavailable), refusedForGood(err):
			err = nil // the write of the comment reports the missing privilege
		}
	}
	if err != nil {
		return err
	}
	if p.details.Access.Update {
		err := markSection.Update(ctx, conn, cfg.markKey(), func(r *state.Record[json.RawMessage]) error {
			return rewrite(ctx, conn, cfg, &r.Value, change)
		})
		if !errors.Is(err, state.ErrUnavailable) {
			return err
		}
	}
	return state.Write(ctx, conn, func(pgx.Tx) error { return rewrite(ctx, conn, cfg, nil, change) })
}

// refusedForGood reports whether the server has answered a write with an error that another attempt would meet again.
func refusedForGood(err error) bool {
	// Connection, transaction state, rollback, resources, object state, and operator intervention.
	passing := []string{"08", "25", "40", "53", "55", "57"}
	code := sqlState(err)
	return code != "" && !slices.Contains(passing, code[:2])
}

// rewrite is the body of update's transaction. section receives the state's copy; if it is nil, the comment must take the change.
func rewrite(ctx context.Context, conn *pgx.Conn, cfg Config, section *json.RawMessage, change func(*Publication, *Mark) error) error {
	p, err := readPublication(ctx, conn, cfg, state.Statement{SQL: fmt.Sprintf("SELECT pg_advisory_xact_lock(%d)", markLock)})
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
	if err := change(p, &m); err != nil || m.String() == before && p.inStep(m) {
		return err
	}
	if section != nil { // the clock keeps revisions apart even after both copies were erased
		m.Revision = max(m.Revision+1, time.Now().UnixMicro())
	}
	if p.MayComment || section == nil {
		p.Comment = p.commentWith(m)
		_, err = conn.Exec(ctx, commentSQL(cfg, p.Comment))
	}
	if err == nil && section != nil {
		*section, err = json.Marshal(storedMark{Mark: m, Comment: digest(p.Comment)})
	}
	return err
}

// inStep reports whether each copy that the role can write has m.
func (p *Publication) inStep(m Mark) bool {
	stored, _ := p.storedMark()
	text := m.String()
	return (!p.MayComment || p.Comment == text || p.Comment == p.commentWith(m)) &&
		(!p.catalog().Access.Update || stored.Comment == digest(p.Comment) && stored.Mark.String() == text)
}

func commentSQL(cfg Config, comment string) string {
	return "COMMENT ON PUBLICATION " + pgx.Identifier{cfg.Publication}.Sanitize() + " IS " + quote.SQL(comment)
}

// forgetMark deletes the state's copy. One that the role cannot delete makes the next slot begin with a gap.
func forgetMark(ctx context.Context, conn *pgx.Conn, cfg Config, p *Publication) error {
	if p.stored == "" {
		return nil
	}
	if err := state.Forget(ctx, conn, cfg.markKey()); !errors.Is(err, state.ErrUnavailable) {
		return err
	}
	return nil
}
