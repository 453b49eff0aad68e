package app

import (
	"context"
	"io"
	"net/url"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/health/monitor"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/typed"
	"github.com/relay/relay/stream"
)

func (a *app) statusCommand() *cli.Command {
	relay := newRelayURL("`URL` of the leader's HTTP listener. An unreachable default is ignored; empty = do not query")
	watch := newSwitch("watch",
		"repeat until stopped: a live view on a terminal, otherwise a line (with --json a document) each time")
	interval := newSetting("interval", "2s", "`time` between updates of --watch")
	lagSeconds := newSetting("max-lag-seconds", "",
		"maximum lag in `seconds`. If the lag is unknown, status waits this long for relay to catch up")
	lagBytes := newSetting("max-lag-bytes", "", "maximum lag in `bytes` of WAL, for example 64MiB")
	still := newSetting("max-consumer-still", "",
		"maximum `time` that a consumer may stall (no acks while messages are pending). "+
			"By default a stalled consumer is only a warning, after "+human.Span(stream.StuckAfter))
	groups := groupPostgres | groupTable | groupSlot | groupNATS | groupStream | groupSubject | groupOutput | reportsOutages
	return a.command("status",
		"show delivery health, lag and its cause; exit code 3 when the verdict is not ok", groups,
		[]*setting{relay, watch, interval, lagSeconds, lagBytes, still}, func(*common) work {
			q := checkup.StatusQuery{Relay: a.readRelay(relay)}
			if seconds, given := a.reader.raw(lagSeconds); given {
				q.Limits.Lag = a.readSeconds(lagSeconds, seconds[len(seconds)-1])
			}
			if _, given := a.reader.raw(lagBytes); given {
				q.Limits.LagBytes = new(a.reader.bytes(lagBytes, 0))
			}
			if _, given := a.reader.raw(still); given {
				q.Limits.Consumer = new(a.reader.duration(still, 0))
			}
			live := a.reader.flag(watch)
			every := a.reader.duration(interval, checkup.MinWatchInterval)
			return func(ctx context.Context, c common) error {
				q.Config = c.Config
				q.JSON = c.json
				q.Leader = c.stored.Leader
				q.Guessed = c.guessed()
				if c.unread {
					q.ReadSetup = c.readSetupAgain
				}
				if live {
					ctx, stop := a.untilSignal(ctx)
					defer stop()
					return q.Watch(ctx, a.stdout, a.reader.env, every)
				}
				report, state, postgresErr := q.Look(ctx)
				return a.answer(c.json, report, func(w io.Writer, p human.OutputStyle) error {
					return checkup.PrintStatus(w, p, q.Config, report, state)
				}, report.Verdict, postgresErr)
			}
		})
}

// readSetupAgain is for checkup.StatusQuery.ReadSetup.
func (c common) readSetupAgain(ctx context.Context) (servers.Config, setup.Leader, error) {
	p, err := c.pipeline().Resolve(ctx)
	return p.Config, p.Stored.Leader, err
}

// readSeconds reads a number of seconds, 30 or 0.5, or a time like 30s.
func (a *app) readSeconds(s *setting, text string) *time.Duration {
	d, err := typed.Duration(text)
	if err != nil && strings.Trim(text, "+-0123456789.,") == "" { // a number without a unit
		d, err = typed.Duration(text + "s")
	}
	if err != nil || d < 0 {
		a.reader.wrong(s, text, "want a number of seconds, 0 or more")
	}
	return &d
}

func newRelayURL(help string) *setting {
	s := newSetting("relay", "http://"+monitor.DefaultListen, help)
	s.optional = true
	s.secrecy = addressValue
	return s.forAnyCommand()
}

// readRelay reads the address of the leader's listener; the scheme is optional. An empty value means not to ask it.
func (a *app) readRelay(s *setting) checkup.Relay {
	text, given := a.reader.textOrNone(s)
	if text == "" {
		return checkup.Relay{}
	}
	if !strings.Contains(text, "://") {
		text = "http://" + text
	}
	u, err := url.Parse(text)
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Hostname() == "" {
		a.reader.wrong(s, text, "want http://host:port, as the relay's log names it")
		return checkup.Relay{}
	}
	return checkup.Relay{URL: u, Given: given}
}
