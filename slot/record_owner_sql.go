package slot

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/relay/relay/internal/text/quote"
)

// MarkSQL returns a statement for the publication's owner that records the slot's begin. It fails if the comment has
// changed.
//
// Deprecated: Grant the role schema relay_state, and use [Create] or [State.RecordRepair].
func (s State) MarkSQL(cfg Config, b Begin) string {
	return s.statementFor(cfg, func(m *Mark) { s.setBegin(cfg, m, b) })
}

// RenewSQL is MarkSQL for a gap before the slot's present position.
//
// Deprecated: Use [State.Record].
func (s State) RenewSQL(cfg Config) string {
	return s.MarkSQL(cfg, s.beginAt(*s.Slot.ConfirmedFlushLSN, true))
}

// SettledSQL is MarkSQL for the declaration that no row from before the slot must be sent. It is empty if that is
// recorded, or if the slot's begin is not known.
//
// Deprecated: Use relay accept.
func (s State) SettledSQL(cfg Config) string {
	b, recorded := s.Begin(cfg)
	if !recorded || b.Settled {
		return ""
	}
	b.Settled = true
	b.Released = true
	return s.MarkSQL(cfg, b)
}

// statementFor returns a change as a statement for the publication's owner.
func (s State) statementFor(cfg Config, change func(*Mark)) string {
	p := cmp.Or(s.Publication, &Publication{})
	m := p.Mark()
	change(&m)
	return p.ownerSQL(cfg, m)
}

// ownerSQL returns a statement with which the publication's owner writes the record m into the publication's comment,
// for a role that cannot write the record itself. The statement fails if the comment has changed since p was read, so
// it overwrites nothing newer.
//
// It does not check the record's other copy, in relay_state. If that copy is written meanwhile, it gets a higher
// revision than m, and so takes precedence when the two are merged.
func (p *Publication) ownerSQL(cfg Config, m Mark) string {
	body := fmt.Sprintf(" BEGIN PERFORM pg_advisory_xact_lock(%d); PERFORM FROM pg_publication WHERE pubname = %s AND "+
		"encode(sha256(convert_to(coalesce(obj_description(oid, 'pg_publication'), ''), 'UTF8')), 'hex') = '%s'; "+
		"IF NOT FOUND THEN RAISE 'the state of relay has changed since this statement was generated'; END IF; %s; END ",
		recordLock, quote.SQL(cfg.Publication), digest(p.Comment), commentSQL(cfg, p.commentWith(m)))
	// The comment can contain any text, so the dollar quote grows until the body does not contain it.
	tag := "$relay$"
	for strings.Contains(body, tag) {
		tag = "$x" + tag[1:]
	}
	return "DO " + tag + body + tag + ";"
}
