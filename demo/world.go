package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/examples/orders/order"
	"github.com/relay/relay/examples/orders/shipping"
	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
)

// Slot, publication and stream have relay's default names, so that its commands need no flags for them.
const (
	database    = "shop"
	slotName    = "outbox_relay"
	publication = "outbox_relay"
	streamName  = "OUTBOX"
)

// duplicateWindow is the shortest that JetStream accepts: it has forgotten an id long before
// a relay sends the event again.
const duplicateWindow = 100 * time.Millisecond

const (
	closeLimit = 10 * time.Second // for closing a connection, and for stopping a relay
	natsLimit  = time.Minute      // for a handshake or a request: the client's defaults are too short for a busy machine
)

// world holds the servers, the proxies and the demo's own connections. It belongs to the goroutine that plays the demo.
type world struct {
	pg      *sandbox.Postgres
	standby *sandbox.Postgres // nil except with --crash failover
	nats    *sandbox.NATS

	proxy     *sandbox.Proxy // between relays and PostgreSQL
	natsProxy *sandbox.Proxy // between relays and NATS

	shippingProxy *sandbox.Proxy // between the shipping service and NATS

	admin  *pgx.Conn
	nc     *nats.Conn
	stream jetstream.Stream

	recorded []string // ids of events that committed before the present record
	gone     []string // ids of events that a restore of the database has taken back

	closers []func() error // called in reverse order
}

// startWorld starts the servers. When it fails, it closes those that it has started.
func startWorld(ctx context.Context, tell *story) (w *world, err error) {
	w = &world{}
	defer func() {
		if err != nil {
			err = errors.Join(err, w.close())
		}
	}()
	w.pg, err = sandbox.StartPostgres(ctx, sandbox.PostgresConfig{
		Logger: tell.logger(), Settings: map[string]string{"track_commit_timestamp": "on"}, // for relay repair
	})
	if err != nil {
		return w, err
	}
	w.closers = append(w.closers, w.pg.Close)
	if w.nats, err = sandbox.StartNATS(ctx, sandbox.NATSConfig{}); err != nil {
		return w, err
	}
	w.closers = append(w.closers, w.nats.Close)
	if w.proxy, err = sandbox.StartProxy(ctx, w.pg.Addr()); err != nil {
		return w, err
	}
	w.closers = append(w.closers, w.proxy.Close)
	if w.natsProxy, err = sandbox.StartProxy(ctx, w.nats.Addr()); err != nil {
		return w, err
	}
	w.closers = append(w.closers, w.natsProxy.Close)
	if w.shippingProxy, err = sandbox.StartProxy(ctx, w.nats.Addr()); err != nil {
		return w, err
	}
	w.closers = append(w.closers, w.shippingProxy.Close)
	if err = w.pg.CreateDatabase(ctx, database); err != nil {
		return w, err
	}
	if err = w.connect(ctx); err != nil {
		return w, err
	}
	w.closers = append(w.closers, func() error { return closeConn(ctx, w.admin) })
	if w.nc, err = nats.Connect(w.nats.URL(), nats.Timeout(natsLimit)); err != nil {
		return w, err
	}
	w.closers = append(w.closers, func() error { w.nc.Close(); return nil })
	return w, nil
}

// connect connects to PostgreSQL. A restart of the server has ended the connection before.
func (w *world) connect(ctx context.Context) (err error) {
	w.admin, err = pgx.Connect(ctx, w.url())
	return err
}

// close ends the servers and removes their folders.
func (w *world) close() error {
	var errs []error
	for i := len(w.closers) - 1; i >= 0; i-- {
		errs = append(errs, w.closers[i]())
	}
	w.closers = nil
	return errors.Join(errs...)
}

func closeConn(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeLimit)
	defer cancel()
	return conn.Close(ctx)
}

// url is the database URL for the demo itself. Its relays use proxied and proxiedNATS.
func (w *world) url() string { return w.pg.URL(database) }

func (w *world) proxied() string { return w.via(w.proxy.Addr()) }

// via returns the database URL with addr as its first host, and the standby, if any, as its second.
func (w *world) via(addr string) string {
	if w.standby != nil {
		addr += "," + w.standby.Addr()
	}
	return strings.Replace(w.url(), w.pg.Addr(), addr, 1)
}

func (w *world) proxiedNATS() string {
	return strings.Replace(w.nats.URL(), w.nats.Addr(), w.natsProxy.Addr(), 1)
}

// setUp creates the application's tables, and with relay's own commands the outbox, the stream and the slot.
func (w *world) setUp(ctx context.Context, tell *story) error {
	if _, err := w.admin.Exec(ctx, order.Tables+";"+shipping.Tables+";"+inbox.DDL()); err != nil {
		return fmt.Errorf("create the shop's tables: %w", err)
	}
	db, broker := "--database-url="+w.url(), "--nats-url="+w.nats.URL()
	for _, c := range []struct{ shown, url string }{
		{"outbox create", db},
		{"stream create --duplicate-window " + duplicateWindow.String(), broker},
		{"slot create", db},
	} {
		tell.say("%s", tell.paint(bold, "$ relay "+c.shown))
		answer, err := relayCommand(ctx, append(strings.Fields(c.shown), c.url)...)
		if err != nil {
			return err
		}
		tell.answer(answer)
	}
	js, err := jetstream.New(w.nc, jetstream.WithDefaultTimeout(natsLimit))
	if err != nil {
		return err
	}
	w.stream, err = js.Stream(ctx, streamName)
	return err
}

// relayCommand runs a relay command in this process and returns its output.
func relayCommand(ctx context.Context, args ...string) (string, error) {
	var stdout, stderr bytes.Buffer
	if code := app.Run(ctx, append([]string{"relay"}, args...), &stdout, &stderr, nil); code != 0 {
		return "", fmt.Errorf("relay %s: exit code %d: %s", args[0], code, strings.TrimSpace(stderr.String()))
	}
	return stdout.String(), nil
}

// lsn runs a query that returns one LSN.
func (w *world) lsn(ctx context.Context, sql string, args ...any) (pglogrepl.LSN, error) {
	var text string
	if err := w.admin.QueryRow(ctx, "SELECT ("+sql+")::text", args...).Scan(&text); err != nil {
		return 0, err
	}
	return pglogrepl.ParseLSN(text)
}

// confirmed returns the slot's confirmed LSN: PostgreSQL may forget everything before it.
func (w *world) confirmed(ctx context.Context) (pglogrepl.LSN, error) {
	return w.lsn(ctx, "SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = $1", slotName)
}

// held reports whether a relay holds the slot.
func (w *world) held(ctx context.Context) (bool, error) {
	var active bool
	err := w.admin.QueryRow(ctx, "SELECT active FROM pg_replication_slots WHERE slot_name = $1", slotName).Scan(&active)
	return active, err
}

// stored returns the number of messages in the stream.
func (w *world) stored(ctx context.Context) (int, error) {
	info, err := w.stream.Info(ctx)
	if err != nil {
		return 0, fmt.Errorf("read the state of the stream: %w", err)
	}
	return int(info.State.Msgs), nil
}
