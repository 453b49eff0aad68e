package pump

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/internal/servers"
)

// pollConn keeps a connection between the polls of one task, so that they need one server process. It belongs to the
// running poll, and otherwise to the loop.
type pollConn struct {
	conn     *pgx.Conn
	openedAt time.Time
	usedAt   time.Time
}

const (
	// pollConnIdle is the time without a poll after which the connection is closed: it would block a smart shutdown.
	pollConnIdle = 4 * commitPace
	// pollConnTimeout lets the server close the connection of a frozen relay. A running loop turns more often than
	// this.
	pollConnTimeout = 3 * checkEvery
)

// ask runs a question, and connects first if it has to. After an error the next question gets a new connection.
func (c *pollConn) ask(ctx context.Context, p *Pump, question func(context.Context, *pgx.Conn) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, p.askTimeout)
	defer cancel()
	defer func() {
		c.usedAt = time.Now()
		if err != nil {
			c.close(ctx)
		}
	}()
	if c.conn == nil {
		conn, err := p.connect(ctx)
		if err != nil {
			return err
		}
		if err := c.adopt(ctx, conn); err != nil {
			return err
		}
	}
	return question(ctx, c.conn)
}

// adopt replaces the connection with a new one. After an error the caller must close c.
func (c *pollConn) adopt(ctx context.Context, conn *pgx.Conn) error {
	c.close(ctx)
	c.conn = conn
	c.openedAt = time.Now()
	return pgtext.Apply(ctx, conn.PgConn(), pgtext.SetTimeout("idle_session_timeout", pollConnTimeout))
}

func (c *pollConn) closeIfIdle(ctx context.Context, now time.Time) {
	if c.idle(now) {
		c.close(ctx)
	}
}

func (c *pollConn) idle(now time.Time) bool { return now.Sub(c.usedAt) >= pollConnIdle }

func (c *pollConn) close(ctx context.Context) {
	if c.conn != nil {
		servers.HangUp(ctx, c.conn)
		c.conn = nil
	}
}
