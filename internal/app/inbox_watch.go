package app

import (
	"context"
	"errors"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/internal/consumer/watcher"
	"github.com/relay/relay/internal/health/monitor"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/publisher"
)

func (a *app) inboxWatchCommand() *cli.Command {
	address := newInboxURL("`URL` of the consumer's database")
	listen := newSetting("listen", watcher.DefaultListen, "HTTP listen `address` for /metrics and /livez; empty = none")
	listen.env = []string{envName("inbox-watch-listen")} // RELAY_LISTEN belongs to a relay on the same host
	listen.optional = true
	const usageText = "check until stopped that every acked event has its record, and serve the inbox's metrics; " +
		"--stream is repeatable"
	return a.command("watch", usageText,
		groupNATS|groupStream|ignoresSetup, []*setting{address, listen}, func(*common) work {
			i := a.readInbox(address)
			a.require(address)
			at, given := readListen(a.reader, listen)
			streams := a.readStreams()
			a.warnOfPasswordCommand()
			return func(ctx context.Context, c common) error {
				ctx, stop := a.untilSignal(ctx)
				defer stop()
				if err := i.under(c).watch(ctx, streams, at, given); err != nil {
					return c.lastWord(&exitError{code: exitFailed, err: err})
				}
				return nil
			}
		})
}

// readStreams returns each --stream, where other commands take only the last. The variable still holds one name,
// because it is shared with those commands, and a name can contain a comma.
func (a *app) readStreams() []string {
	each := *a.shared.stream
	each.repeat = len(each.given) > 0
	names := a.reader.texts(&each)
	for _, name := range names {
		_, err := setup.Setup{Stream: name}.Apply(servers.Config{})
		if invalid, is := errors.AsType[*setup.ValueError](err); is {
			a.reader.wrong(&each, invalid.Value, invalid.Reason)
		}
	}
	return names
}

// warnOfPasswordCommand tells somebody who expects the command to serve --inbox-url that it does not.
func (a *app) warnOfPasswordCommand() {
	if command := a.shared.passwordCommand; a.reader.text(command) != "" {
		a.reader.warn(command, "", "the watcher ignores it: give --inbox-url a passfile, which is reread for each login")
	}
}

// watch runs the watcher until ctx ends. streams are those that were given.
func (i consumerInbox) watch(ctx context.Context, streams []string, listen string, listenGiven bool) error {
	port, err := monitor.OpenPort(ctx, listen, listenGiven, i.log)
	if err != nil {
		return err
	}
	i.log.Info("watching the inbox", "database", i.config.Where(), "nats", i.NATS.Servers(), "version", readVersion().Version)
	w := watcher.New(watcher.Config{
		Inbox: *i.config, NATS: i.NATS, Log: i.log, Streams: streams, DefaultStream: publisher.DefaultStream,
	})
	stop := port.Serve(ctx, w.Handler())
	defer stop()
	if err := w.Run(ctx); err != nil {
		return err
	}
	i.log.Info("stopped", "reason", context.Cause(ctx))
	return nil
}
