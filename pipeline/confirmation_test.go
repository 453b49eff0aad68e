package pipeline_test

import (
	"context"
	"encoding/binary"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/pipeline"
	"github.com/relay/relay/stream"
	"github.com/relay/relay/test/harness"
)

// breakingConn closes itself just before it would confirm more than an LSN. A proxy cannot do that: the write would
// still succeed, or a read would fail first.
type breakingConn struct {
	net.Conn
	above pglogrepl.LSN
}

func (c breakingConn) Write(message []byte) (int, error) {
	const header, statusUpdateSize = 5, 39
	isUpdate := len(message) == statusUpdateSize && message[0] == 'd' && message[header] == pglogrepl.StandbyStatusUpdateByteID
	if isUpdate && pglogrepl.LSN(binary.BigEndian.Uint64(message[header+1:])) > c.above {
		_ = c.Close()
	}
	return c.Conn.Write(message)
}

// With the confirm delay, only the last confirmation of a stop covers the event. Its loss is a warning, and no failure.
func TestStopWarnsOfALostConfirmation(t *testing.T) {
	t.Parallel()
	w := harness.New(t, harness.Config{})
	var beforeCommit pglogrepl.LSN
	const insert = `INSERT INTO outbox (topic, payload) VALUES ('a', '1') RETURNING pg_current_wal_insert_lsn()::text`
	sandbox.Require(t, w.Conn.QueryRow(t.Context(), insert).Scan(&beforeCommit))
	var log strings.Builder // the handler serializes its writes
	p, err := pipeline.New(pipeline.Config{
		DatabaseURL: w.Database, NATS: stream.ConnConfig{URL: w.NC.ConnectedUrl()},
		Slot: w.Slot, Publication: w.Publication, Stream: w.StreamName, Subject: w.Subject("{topic}"),
		ConfirmDelay: time.Hour, DrainTimeout: time.Hour, Log: slog.New(slog.NewTextHandler(&log, nil)),
		BeforeConnect: func(_ context.Context, c *pgx.ConnConfig) error {
			c.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, network, address)
				if err != nil {
					return nil, err
				}
				return breakingConn{conn, beforeCommit}, nil
			}
			return nil
		},
	})
	sandbox.Require(t, err)
	ctx, stop := context.WithCancel(sandbox.Patient(t))
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- p.Run(ctx) }()
	w.WaitCount(1)
	w.WaitRecorded()
	stop()
	if err := <-ended; err != nil || strings.Count(log.String(), "code=confirmation_lost") != 1 {
		t.Errorf("Run returns %v; want nil, and one warning in the log:\n%s", err, &log)
	}
	if confirmed := w.ConfirmedLSN(); confirmed > beforeCommit {
		t.Errorf("%s is confirmed, which includes the event", confirmed)
	}
}
