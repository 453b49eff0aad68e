package checkup

import (
	"cmp"
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/internal/text/sqlfix"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// undumpableSQL returns the owners of what the database's owner cannot read in relay_state, or "".
const undumpableSQL = `SELECT coalesce(string_agg(DISTINCT c.relowner::regrole::text, ' and '), '')
	FROM pg_database d, pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid
	WHERE datname = current_database() AND nspname = 'relay_state' AND relkind IN ('r', 'S')
	AND NOT (has_schema_privilege(datdba, n.oid, 'USAGE') AND has_table_privilege(datdba, c.oid, 'SELECT'))`

// checkState reports whether the role can use the schema relay_state, whether the slot's set-up is stored there, and
// whether the database's owner can dump it.
func (s *inspection) checkState(ctx context.Context, pg *Postgres) (l finding.List) {
	var facts stateFacts
	err := s.ask(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		facts, err = s.askState(ctx, conn)
		return err
	})
	l = withObstacles(s.judgeState(facts, err), pg.writeObstacles())
	if facts.undumpableOwners != "" {
		fix := sqlfix.Noted(state.DumpSQL, "run all three as "+facts.undumpableOwners)
		l.Add(finding.Warn, "backup", finding.StateUndumpable, fix,
			"the database's owner cannot read relay_state, so its pg_dump fails")
	}
	return l
}

// withObstacles adds to the findings on relay_state what keeps a role from writing there in spite of its privileges.
// Beside such an obstacle, the finding that the privileges are fine is left out.
func withObstacles(found, obstacles finding.List) finding.List {
	for _, f := range obstacles {
		found = found.From(finding.Unknown)
		found.Add(finding.Warn, f.About, f.Code, f.Fix,
			"%s: relay delivers, but cannot keep its set-up and evidence of delivery, or repair the slot", f.Text)
	}
	return found
}

// stateFacts is what doctor finds out about the schema relay_state.
type stateFacts struct {
	access           state.Access
	stored           setup.Stored // zero unless the role may read it
	undumpableOwners string       // as undumpableSQL returns them
}

// askState reads the facts about relay_state. With an error it returns those that it has read so far. It is an error,
// too, if a leader would refuse to write the ledger or to create the schema.
func (s *inspection) askState(ctx context.Context, conn *pgx.Conn) (facts stateFacts, err error) {
	if facts.access, err = state.CheckAccess(ctx, conn); err != nil {
		return facts, err
	}
	if facts.access.Read {
		if facts.stored, err = setup.Load(ctx, conn, s.Slot.Slot); err != nil {
			return facts, err
		}
	}
	if err = conn.QueryRow(ctx, undumpableSQL, pgx.QueryExecModeExec).Scan(&facts.undumpableOwners); err != nil {
		return facts, err
	}
	if facts.access.Write && !s.state.InRecovery { // a leader does not write a ledger that is a copy
		if err = (ledger.Ledger{Conn: conn, Slot: s.Slot.Slot}).CheckSequence(ctx); err != nil {
			return facts, err
		}
	}
	if !facts.access.Exists { // a publication can keep relay from creating the schema
		_, err = state.Probe(ctx, conn, s.Slot.Publication)
	}
	return facts, err
}

// judgeState returns the finding on whether relay can use relay_state. err is why the facts may be incomplete, or why a
// leader would refuse the schema.
func (s *inspection) judgeState(facts stateFacts, err error) (l finding.List) {
	const about, effect = "state", "relay delivers, but stores neither its set-up nor evidence of delivery"
	access := facts.access
	published, wouldBePublished := errors.AsType[*state.PublishedError](err)
	switch {
	case wouldBePublished:
		l.Add(finding.Warn, about, finding.StateUnavailable, published.Fix(s.Slot.TableNames())+"; then, here:\n"+access.Fix(),
			"relay does not create schema relay_state, because %s: without it %s", published, effect)
	case errors.Is(err, state.ErrUnavailable):
		l.Add(finding.Warn, about, finding.StateUnavailable, cmp.Or(finding.Fix(err), "relay explain state_unavailable"), "%s", err)
	case err != nil:
		l.Unknown(about, "not checked: %s", slot.Explain(err))
	case !access.Exists && s.state.Slot == nil:
		l.OK(about, "none yet: schema relay_state is created with the slot")
	case !access.Exists:
		l.Add(finding.Warn, about, finding.StateUnavailable, access.Fix(), "schema relay_state does not exist: without it %s", effect)
	case access.LacksLedger:
		l.Add(finding.Warn, about, finding.StateUnavailable, access.Fix(),
			"table relay_state.ledger does not exist: relay delivers, but stores no evidence of delivery")
	case !access.Write:
		l.Add(finding.Warn, about, finding.StateUnavailable, access.Fix(), "role %s lacks privileges on relay_state: %s", access.Role, effect)
	case !facts.stored.Complete:
		l.OK(about, "available in relay_state; the next leader stores its set-up")
	default:
		l.OK(about, "available in relay_state; the set-up is stored")
	}
	return l
}

// restoreLostStream returns the commands that recreate a missing stream with its accepted settings, or "" if nothing
// better than a plain relay setup is known.
func (s *inspection) restoreLostStream(ctx context.Context) string {
	if !errors.Is(s.streamErr, stream.ErrStreamMissing) {
		return ""
	}
	var accepted setup.StreamSettings
	err := s.ask(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		accepted, err = setup.Accepted(ctx, conn, s.Slot.Slot)
		return err
	})
	if err != nil { // checkState reports the error
		return ""
	}
	return accepted.Restore(s.Stream, s.Subject.String())
}
