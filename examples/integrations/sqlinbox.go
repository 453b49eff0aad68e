package integrations

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"gorm.io/gorm"

	"github.com/relay/relay/inbox"
)

// SQLInbox is an inbox.DB for a *sql.DB with pgx's driver, which is also GORM's. Run and the handler share one transaction: Run
// works on the pgx connection, and the handler on the *sql.Tx above it. They take turns, so the handler must close its rows.
type SQLInbox struct{ DB *sql.DB }

// sharedTx is one transaction of PostgreSQL, as both libraries see it. It ends through database/sql.
type sharedTx struct {
	pgx.Tx
	sql  *sql.Tx
	conn *sql.Conn // keeps the connection out of the pool, even if the handler ends the transaction

	released bool // the connection is back in the pool
}

// SQLTx returns the transaction of a handler under [SQLInbox].
func SQLTx(tx pgx.Tx) *sql.Tx { return tx.(*sharedTx).sql } //nolint:forcetypeassert // Run turns the panic into a failed attempt

// Begin implements inbox.DB.
func (s SQLInbox) Begin(ctx context.Context) (pgx.Tx, error) {
	conn, err := s.DB.Conn(ctx)
	if err != nil {
		return nil, err
	}
	tx := &sharedTx{conn: conn}
	if err := tx.begin(ctx); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return tx, nil
}

func (tx *sharedTx) begin(ctx context.Context) error {
	err := tx.conn.Raw(func(driver any) (err error) {
		under, ok := driver.(*stdlib.Conn)
		if !ok {
			return fmt.Errorf("the driver is %T, and inbox.Run needs that of pgx", driver)
		}
		tx.Tx, err = under.Conn().BeginTx(ctx, pgx.TxOptions{BeginQuery: ";"}) // only a handle: database/sql sends BEGIN
		return err
	})
	if err != nil {
		return err
	}
	defer tx.interruptOn(ctx)()
	// With a context that can end, database/sql would roll back from another goroutine while Run uses the connection.
	tx.sql, err = tx.conn.BeginTx(context.WithoutCancel(ctx), nil)
	return err
}

// interruptOn closes the socket when ctx ends, for the calls of database/sql that do not watch it.
func (tx *sharedTx) interruptOn(ctx context.Context) (stop func() bool) {
	socket := tx.Conn().PgConn().Conn()
	return context.AfterFunc(ctx, func() { _ = socket.Close() })
}

func (tx *sharedTx) Commit(ctx context.Context) error { return tx.end(ctx, tx.sql.Commit) }

func (tx *sharedTx) Rollback(ctx context.Context) error { return tx.end(ctx, tx.sql.Rollback) }

// SendBatch refuses after the end, like pgx's own transactions. That tells Run to leave the connection alone.
func (tx *sharedTx) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	if tx.released {
		return pgx.FailedBatchResults(b, pgx.ErrTxClosed)
	}
	return tx.Tx.SendBatch(ctx, b)
}

func (tx *sharedTx) end(ctx context.Context, end func() error) error {
	defer tx.conn.Close() //nolint:errcheck // it only returns the connection to the pool
	defer tx.interruptOn(ctx)()
	tx.released = true
	err := end()
	if errors.Is(err, sql.ErrTxDone) {
		return pgx.ErrTxClosed // pgx.BeginFunc always ends with a rollback, and ignores only this error
	}
	return err
}

// Shipment is a row of shipments.
type Shipment struct{ OrderID string }

// ConsumeWithGORM ships orders until ctx ends, in their order and with dead letters.
func ConsumeWithGORM(ctx context.Context, natsURL string, db *gorm.DB) error {
	pool, err := db.DB()
	if err != nil {
		return err
	}
	pool.SetMaxIdleConns(10) // above Concurrency, to keep the connections
	ship := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		session := db.WithContext(ctx)
		session.Statement.ConnPool = SQLTx(tx)
		return session.Create(&Shipment{OrderID: strings.TrimPrefix(m.AggregateID, "order-")}).Error
	}
	return inbox.Serve(ctx, inbox.Service{
		Name: "shipping", Handlers: inbox.Handlers{"outbox.order.placed": ship},
		NATSURL: natsURL, Config: inbox.Config{DB: SQLInbox{pool}},
	})
}
