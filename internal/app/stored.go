package app

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/workflow"
)

func newChangeSetup(help string) *setting { return newConfirmation("change-setup", help) }

func newFailover() *setting {
	return newSwitch("failover", "create a failover slot, which PostgreSQL 17 and later synchronize to standbys; repair preserves this").forAnyCommand()
}

// readFailover adds the flag to the set-up if it is given.
func (a *app) readFailover(c *common, s *setting) {
	if _, given := a.reader.raw(s); given {
		c.Failover = a.reader.flag(s)
		c.given.Failover = new(c.Failover)
	}
}

// readSetup returns the part of the set-up that flags or variables specify. It reports the invalid values of the
// settings that the groups use, and leaves every setting with such a value out.
//
// It reads twice: the first pass finds the invalid values, and the second one skips them. A setting that the command
// does not use goes through a quiet reader, so a mistake in it does not fail the command.
func (s *sharedSettings) readSetup(r *reader, groups group) setup.Setup {
	quiet := r.quiet()
	readerOf := func(set *setting) *reader {
		if uses(groups, set) {
			return r
		}
		return quiet
	}
	invalid := map[string]bool{}
	values := func(name string) []string {
		set := s.named(name)
		unusedTable := set == s.table && !uses(groups, set)
		if invalid[name] || unusedTable {
			return nil // for setup.Read, the setting is not specified
		}
		return readerOf(set).setupValues(set)
	}
	_, err := setup.Read(values).Apply(servers.Config{})
	for _, one := range unjoin(err) {
		if e, is := errors.AsType[*setup.ValueError](one); is {
			set := s.named(e.Setting)
			readerOf(set).wrong(set, e.Value, e.Reason)
			invalid[e.Setting] = true
		}
	}
	return setup.Read(values)
}

// setupValues is texts, except that an empty flag of an optional list, such as --header "", gives an empty list instead
// of nil. An empty variable does not: it is too often an accident.
func (r *reader) setupValues(s *setting) []string {
	if s.repeat && s.optional && slices.Equal(s.given, []string{""}) {
		return []string{}
	}
	return r.texts(s)
}

// uses reports whether a command with these groups depends on a setting. Table and subject make one layout.
func uses(groups group, set *setting) bool {
	const layout = groupTable | groupSubject
	if set.group&layout != 0 && set.name != setup.NameTable {
		return groups&layout != 0
	}
	return groups&set.group != 0
}

func (s *sharedSettings) named(name string) *setting {
	return s.all[slices.IndexFunc(s.all, func(set *setting) bool { return set.name == name })]
}

// resolve completes a command's settings with the stored set-up, which it reads from PostgreSQL. It skips a command
// that needs no set-up, or that reads it by itself (followsSetup).
func (a *app) resolve(ctx context.Context, groups group, c common) (common, error) {
	hasSetup := groups&(groupTable|groupStream) != 0
	connects := groups&(groupPostgres|groupNATS) != 0
	if groups&(followsSetup|ignoresSetup) != 0 || !hasSetup || !connects {
		return c, nil
	}
	p := c.pipeline()
	// The set-up is stored by slot, so the slot's name is needed even by a command that does not check --slot. The
	// quiet reader discards complaints.
	quiet := a.reader.quiet()
	p.Slot.Slot = quiet.text(a.shared.slot)
	if groups&groupPostgres == 0 {
		if resolved, ok := a.resolveForNATS(ctx, c, p, quiet); ok {
			return c.adopt(ctx, resolved, groups)
		}
		return c, nil
	}
	resolved, err := p.Resolve(ctx)
	if err != nil && groups&reportsOutages != 0 { // the command itself reports that PostgreSQL cannot be asked
		c.unread = true
		return c, nil
	}
	if err != nil {
		return c, err
	}
	return c.adopt(ctx, resolved, groups)
}

// guessed returns the settings that are mere defaults, because the stored set-up could not be read.
func (c common) guessed() checkup.Guessed {
	if !c.unread {
		return checkup.Guessed{}
	}
	return checkup.Guessed{
		Stream: c.given.Stream == "", Subject: c.given.Subject == "", Fence: c.given.Fence == "", Tables: len(c.given.Tables) == 0,
	}
}

// adopt returns c with the settings of the resolved pipeline p.
func (c common) adopt(ctx context.Context, p workflow.Pipeline, groups group) (common, error) {
	c.Config = p.Config
	c.stored = p.Stored
	if groups&checksSetup != 0 { // its work is permanent, so it refuses settings that contradict the stored ones
		return c, p.CheckSetup(ctx)
	}
	return c, nil
}

// resolveForNATS resolves p for a command that only talks to NATS, such as tail: that still takes stream and subject
// from the stored set-up. It reports false if no database is given, if stream and subject both are, or, with a warning,
// if the set-up cannot be read.
func (a *app) resolveForNATS(ctx context.Context, c common, p workflow.Pipeline, quiet *reader) (workflow.Pipeline, bool) {
	db := a.shared.read(quiet, groupPostgres)
	hasDatabase := db.DatabaseGiven && db.Database != nil
	allGiven := c.given.Stream != "" && c.given.Subject != ""
	if !hasDatabase || allGiven {
		return p, false
	}
	p.Database = db.Database
	p.DatabaseURL = db.DatabaseURL
	p.DatabaseGiven = true
	p.BeforeConnect = db.BeforeConnect
	p, err := p.Resolve(ctx)
	if err != nil {
		c.log.Warn("the stored set-up cannot be read: using the given settings and the defaults",
			"code", finding.PostgresUnreachable, "reason", human.OneLine(err.Error()))
		return p, false
	}
	return p, true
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
		name, _, _ := strings.Cut(f.Name, "=")
		return setup.Has(name)
	})
}
