package app

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/internal/consumer/watcher"
	"github.com/relay/relay/internal/health/monitor"
)

func (a *app) inboxWatchCommand() *cli.Command {
	address := newInboxURL("`URL` of the consumer's database")
	listen := newSetting("listen", watcher.DefaultListen, "HTTP listen `address` for /metrics and /livez; empty = none")
	listen.env = []string{envName("inbox-watch-listen")} // RELAY_LISTEN belongs to a relay on the same host
	listen.optional = true
	return a.command("watch", "check until stopped that every acked event has its record, and serve the inbox's metrics",
		groupNATS|groupStream|ignoresSetup, []*setting{address, listen}, func(*common) work {
			i := a.readInbox(address)
			a.require(address)
			at, given := readListen(a.reader, listen)
			return func(ctx context.Context, c common) error {
				ctx, stop := a.untilSignal(ctx)
				defer stop()
				if err := i.under(c).watch(ctx, at, given); err != nil {
					return c.lastWord(&exitError{code: exitFailed, err: err})
				}
				return nil
			}
		})
}

// watch runs the watcher until ctx ends.
func (i consumerInbox) watch(ctx context.Context, listen string, listenGiven bool) error {
	port, err := monitor.OpenPort(ctx, listen, listenGiven, i.log)
	if err != nil {
		return err
	}
	i.log.Info("watching the inbox", "database", i.config.Where(), "nats", i.NATS.Servers(), "version", readVersion().Version)
	w := watcher.New(watcher.Config{
		Inbox: *i.config, NATS: i.NATS, Log: i.log, Stream: i.Stream, StreamGiven: i.given.Stream != "",
	})
	stop := port.Serve(ctx, w.Handler())
	defer stop()
	if err := w.Run(ctx); err != nil {
		return err
	}
	i.log.Info("stopped", "reason", context.Cause(ctx))
	return nil
}
