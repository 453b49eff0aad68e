package app

import (
	"context"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/text/human"
)

func (a *app) doctorCommand() *cli.Command {
	retention := newSetting("retention", "",
		"retention `time` of outbox rows, to check against the stream's duplicate window")
	function := newCheckFunction()
	production := newSwitch("production", "also check the set-up against the production checklist, and fail if it lacks an essential step")
	production.env = nil // a variable in a relay's environment would change the exit code of every script that runs doctor
	groups := groupPostgres | groupTable | groupSlot | groupNATS | groupStream | groupSubject | groupOutput | reportsOutages
	return a.command("doctor",
		"check the prerequisites and print a fix for each failure; read-only; exit code 3 when a check fails", groups,
		[]*setting{production, retention, function}, func(*common) work {
			options := checkup.DoctorOptions{
				Retention:     a.reader.duration(retention, time.Nanosecond),
				CheckFunction: a.reader.flag(function),
				Production:    a.reader.flag(production),
			}
			return func(ctx context.Context, c common) error {
				options.Guessed = c.guessed()
				options.Leader = c.stored.Leader
				options.HasLed = c.stored.LastLeaderServer.Hosts != ""
				options.NeverLed = c.stored.Found() && !options.HasLed
				report, postgresErr := checkup.Examine(ctx, c.Config, options)
				return a.answer(c.json, report, func(w io.Writer, p human.OutputStyle) error {
					return checkup.PrintDoctor(w, p, c.Config, report)
				}, report.Verdict, postgresErr)
			}
		})
}

// answer prints the report of status or doctor, as JSON or through text, and returns an error with the exit code for
// its verdict. postgresErr is the reason why PostgreSQL could not be asked, or nil. The text for people contains that
// reason already, so only after JSON is it returned to be printed.
func (a *app) answer(
	json bool, report any, text func(io.Writer, human.OutputStyle) error, verdict string, postgresErr error,
) error {
	var err error
	if json {
		err = human.PrintJSON(a.stdout, report)
	} else {
		err = text(a.stdout, human.StyleOf(a.stdout, a.reader.env))
	}
	switch {
	case err != nil:
		return err
	case postgresErr != nil && json:
		return postgresErr
	case postgresErr != nil:
		return &exitError{code: exitFailed}
	case verdict != checkup.VerdictOK:
		return &exitError{code: exitVerdict}
	}
	return nil
}
