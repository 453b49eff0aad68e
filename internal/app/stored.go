package app

import (
	"cmp"
	"context"
	"slices"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/human"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/stream"
)

// newChangeSetup returns the confirmation of a change. It has no variable, which a copied environment would carry along.
func newChangeSetup(help string) *setting {
	s := newSwitch("change-setup", help)
	s.env = nil
	return s
}

func newFailover() *setting {
	return newSwitch("failover", "create a failover slot, which PostgreSQL 17 and later synchronize to standbys; repair preserves this")
}

// readFailover adds the flag to the set-up if it is given.
func (a *app) readFailover(c *common, s *setting) {
	if _, given := a.reader.raw(s); given {
		c.Failover = a.reader.flag(s)
		c.given.Failover = new(c.Failover)
	}
}

// readSetup returns the part of the set-up that flags or variables specify. The groups have reported the mistakes in it.
func (s *sharedSettings) readSetup(env map[string]string, groups group) setup.Setup {
	r := &reader{env: env, sources: map[string]string{}}
	text := func(set *setting) string {
		values, _ := r.raw(set)
		return cmp.Or(values...)
	}
	list := func(set *setting) []string {
		if slices.Equal(set.given, []string{""}) { // an empty variable is too often an accident
			return []string{}
		}
		return r.texts(set)
	}
	given := setup.Setup{
		Publication: text(s.publication), Layout: text(s.layout), Columns: list(s.column), Headers: list(s.header), Subject: text(s.subject),
	}
	if groups&groupTable != 0 {
		given.Tables = r.texts(s.table)
	}
	if name := text(s.stream); setup.ValidStream(name) {
		given.Stream = name
	}
	if fence := stream.Fence(r.oneOf(s.fence)); text(s.fence) != "" && fence.Validate() == nil {
		given.Fence = fence
	}
	return given
}

// resolve completes a command's settings with the stored set-up.
func (a *app) resolve(ctx context.Context, name string, groups group, c common) (common, error) {
	if name == "run" || groups&(groupTable|groupStream) == 0 || groups&(groupPostgres|groupNATS) == 0 {
		return c, nil // run follows the set-up by itself; the others have none, or promise not to connect
	}
	p := c.pipeline()
	quiet := &reader{env: a.reader.env, sources: map[string]string{}}
	p.Slot.Slot = quiet.text(a.shared.slot)
	natsOnly := groups&groupPostgres == 0
	if natsOnly {
		db := a.shared.read(quiet, groupPostgres)
		if !db.DatabaseGiven || db.Database == nil || c.given.Stream != "" && c.given.Subject != "" {
			return c, nil
		}
		p.Database, p.DatabaseURL, p.DatabaseGiven, p.BeforeConnect = db.Database, db.DatabaseURL, true, db.BeforeConnect
	}
	p, err := p.Resolve(ctx)
	switch {
	case err == nil:
	case natsOnly:
		c.log.Warn("the stored set-up cannot be read: using the given settings and the defaults",
			"code", finding.PostgresUnreachable, "reason", human.OneLine(err.Error()))
		return c, nil
	case name == "status", name == "doctor", name == "trace":
		return c, nil // they report the outage, and what NATS says
	default:
		return c, err
	}
	c.Config, c.stored = p.Config, p.Stored
	if name == "prune" || name == "accept" {
		err = p.CheckSetup(ctx)
	}
	return c, err
}

// reloaded returns c with what the command has just stored. After an error, printed commands merely keep their flags.
func (c common) reloaded(ctx context.Context) common {
	if p, err := c.pipeline().Resolve(ctx); err == nil {
		c.stored = p.Stored
	}
	return c
}

// neededFlags returns the flags that the next command needs.
func (c common) neededFlags() []servers.Flag {
	if !c.pipeline().Remembered() {
		return c.Flags
	}
	return slices.DeleteFunc(slices.Clone(c.Flags), func(f servers.Flag) bool {
		return slices.Contains([]string{"publication", "table", "layout", "column", "header", "subject", "stream", "fence"}, f.Name)
	})
}
