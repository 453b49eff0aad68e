package replication

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

var (
	// ErrServerStopping ends a session when PostgreSQL shuts down. PostgreSQL sends the same error when an
	// administrator ends the session, or when it invalidates the slot.
	ErrServerStopping = errors.New("PostgreSQL is shutting down, or has ended only this session")
	// ErrSilent ends a session when the server did not answer in time: the connection is half-open, or the server is
	// busy.
	ErrSilent = errors.New("PostgreSQL did not answer in time")
	// ErrPublicationUnknown ends a session when the slot still has to read WAL from before the publication existed. It
	// is permanent: creating the publication now does not change the past.
	ErrPublicationUnknown = errors.New("the publication did not exist yet at a WAL position that the slot still has to read")
	// ErrInternal ends a session when the server reports an internal error (SQLSTATE class XX). Several bugs of
	// PostgreSQL cause one only with Config.Streaming, and again in each session that reads the same WAL.
	ErrInternal = errors.New("PostgreSQL has failed to decode the WAL")
	// ErrUnverified means that a streamed transaction has committed with changes of subtransactions. PostgreSQL does
	// not announce every rollback to a savepoint, so the session reads nothing until [Session.Verify] is called.
	ErrUnverified = errors.New("the subtransactions of a streamed transaction are not verified yet")
)

// StreamingError means that a session cannot deliver a streamed transaction, which a session without streaming can. The
// session reads no more, and can still confirm what it has delivered.
type StreamingError struct {
	XID    uint32 // of the top-level transaction
	Reason string
}

func (e *StreamingError) Error() string {
	return fmt.Sprintf("streamed transaction %d: %s", e.XID, e.Reason)
}

// errorResponse reads the error that ends a stream.
func errorResponse(body []byte) error {
	var msg pgproto3.ErrorResponse
	if err := msg.Decode(body); err != nil {
		return fmt.Errorf("%w: %w", errProtocol, err)
	}
	err := pgconn.ErrorResponseToPgError(&msg)
	switch {
	case err.Code == "42704": // undefined_object
		return errors.Join(ErrPublicationUnknown, err)
	case strings.HasPrefix(err.Code, "XX"): // the class of internal errors
		return fmt.Errorf("%w: %w", ErrInternal, err)
	case ServerStopping(err):
		return errors.Join(ErrServerStopping, err)
	}
	return err
}

// ServerStopping reports whether an error of any connection means that the server is shutting down or starting up.
func ServerStopping(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	stopping := []string{"57P01", "57P02", "57P03"} // admin_shutdown, crash_shutdown, cannot_connect_now
	return ok && slices.Contains(stopping, pgErr.Code)
}
