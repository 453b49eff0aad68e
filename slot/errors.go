package slot

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/finding"
)

// Sentinel errors.
var (
	ErrConfig          = errors.New("invalid name") // PostgreSQL would shorten or refuse the name
	ErrSlotMissing     = errors.New("slot does not exist")
	ErrSlotActive      = errors.New("slot is in use")
	ErrSlotForeign     = errors.New("slot is not a relay's slot of this database") // physical, or of another plugin or database
	ErrSlotUndelivered = errors.New("slot has events to deliver")
	ErrSlotTimeout     = errors.New("slot was not ready in time")
	ErrFailoverVersion = errors.New("failover slots need PostgreSQL 17 or later")
)

// ParkError means that the server refuses to record parked events.
type ParkError struct {
	Err error
	// SQL parks the events, for the publication's owner. It fails if the comment has changed.
	//
	// Deprecated: See [State.GrantAdvice].
	SQL string
}

func (e *ParkError) Error() string { return reason(e.Err) }

// Unwrap returns the cause.
func (e *ParkError) Unwrap() error { return e.Err }

// SQLSTATEs.
const (
	codeObjectInUse           = "55006"
	codeUndefinedObject       = "42704"
	codeDuplicateObject       = "42710"
	codeInsufficientPrivilege = "42501"
)

// sqlState returns the SQLSTATE of an error, empty if it has none.
func sqlState(err error) string {
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refusal.Code
	}
	return ""
}

// IsActive reports whether an error of START_REPLICATION says that somebody else holds the slot.
func IsActive(err error) bool { return sqlState(err) == codeObjectInUse }

// IsRefused reports whether PostgreSQL refuses the login.
func IsRefused(err error) bool { return strings.HasPrefix(sqlState(err), "28") }

// Explain returns an error of a connection or a statement as one readable line with a fix. It returns a *finding.Error
// unchanged.
func Explain(err error) *finding.Error {
	if explained, ok := errors.AsType[*finding.Error](err); ok {
		return explained
	}
	_, fix := classify(err)
	return &finding.Error{Code: finding.PostgresUnreachable, Err: err, Text: reason(err), Fix: fix}
}

// Permanent reports whether trying again does not help until somebody changes the configuration or the server. An
// unknown error is not permanent.
//
// 55000 is permanent because it usually means a wrong wal_level. But PostgreSQL uses this code also for a lost slot,
// and on a server that has just become a standby: a running relay has to inspect the state.
func Permanent(err error) bool {
	permanent, _ := classify(err)
	return permanent
}

// reason returns the cause without host, user and every single attempt, which the driver puts into several lines.
func reason(err error) string {
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		return fmt.Sprintf("%s (SQLSTATE %s)", refusal.Message, refusal.Code)
	}
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		return lookupReason(dns)
	}
	if system, ok := errors.AsType[*os.SyscallError](err); ok {
		return system.Err.Error()
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return "no answer in time"
	}
	if _, ok := errors.AsType[*pgconn.ConnectError](err); ok {
		err = innermost(err)
	}
	return strings.Join(strings.Fields(err.Error()), " ")
}

// lookupReason tells a host that does not exist from a DNS server that has not answered.
func lookupReason(dns *net.DNSError) string {
	switch {
	case dns.IsNotFound:
		return fmt.Sprintf("host %s is not known", dns.Name)
	case dns.IsTimeout:
		return fmt.Sprintf("the DNS lookup of host %s has timed out", dns.Name)
	}
	// What precedes the cause can have a local port, which would make each line of the log different.
	parts := strings.Split(dns.Err, ": ")
	return fmt.Sprintf("the DNS lookup of host %s has failed: %s", dns.Name, parts[len(parts)-1])
}

// innermost unwraps an error to its end. Of joined errors it takes the last one, which is that of the last attempt.
func innermost(err error) error {
	for {
		switch e := err.(type) { //nolint:errorlint // this walks the chain itself
		case interface{ Unwrap() error }:
			if inner := e.Unwrap(); inner != nil {
				err = inner
				continue
			}
		case interface{ Unwrap() []error }:
			if all := e.Unwrap(); len(all) > 0 {
				err = all[len(all)-1]
				continue
			}
		}
		return err
	}
}
