package watcher

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/stream"
)

var (
	errNoInbox = errors.New("the database lacks a table of the inbox")
	errStandby = errors.New("the consumer's database is a standby, where a late record looks like a lost one")
	errChanged = errors.New("the database, the stream or a consumer has changed during the check, which will be repeated")
	errRemoves = errors.New("the stream removes each message at its ack, so no effect can be checked")

	errTimeSpent = errors.New("the pass has spent its time")
)

// untrusted reports whether a server's certificate has failed its check.
func untrusted(err error) bool {
	// With sslmode=verify-ca, pgx checks the certificate by itself.
	byDriver := errors.As(err, new(x509.UnknownAuthorityError)) || errors.As(err, new(x509.CertificateInvalidError))
	return byDriver || errors.As(err, new(*tls.CertificateVerificationError))
}

// explain adds what the watcher was doing to an error of PostgreSQL. PgBouncer has one SQLSTATE for all its refusals,
// and a relay's fix for that is to do without the pooler.
func explain(doing string, err error) *finding.Error {
	explained := servers.Explain(doing, err)
	if refusal, refused := errors.AsType[*pgconn.PgError](err); refused && refusal.Code == "08P01" { // protocol_violation
		explained.Fix = "check the login, and the pooler's log"
	}
	return explained
}

// explainRead adds the cause and a fix to an error of a query on the inbox's tables in the database at where.
func explainRead(where string, err error) error {
	if errors.Is(err, errStandby) {
		return &finding.Error{Code: finding.WatcherBlind, Err: err, Fix: "give --inbox-url the primary, or all hosts"}
	}
	explained := explain("cannot read the inbox at "+where, err)
	refusal, refused := errors.AsType[*pgconn.PgError](err)
	if !refused {
		return explained
	}
	explained.Code = finding.WatcherBlind
	switch refusal.Code {
	case "42P01": // undefined_table
		explained.Err = errors.Join(errNoInbox, err)
		explained.Fix = "give the database of the service that consumes, with --inbox-url\n" +
			"the role needs the inbox's schema in its search_path, and the privilege to use that schema\n" +
			"if both are right, add the missing tables with the statements of relay outbox ddl --inbox"
	case "42501": // insufficient_privilege, also for row-level security
		explained.Fix = "give the role the watcher's grants, and BYPASSRLS if a table has row-level security"
	}
	return explained
}

func missingStreamError(name string, err error) error {
	return &finding.Error{
		Code: finding.WatcherBlind, Err: err, Text: fmt.Sprintf("stream %q does not exist", name),
		Fix: "check --nats-url and --stream; if the stream is retired, delete its rows from inbox_consumers",
	}
}

// refusalError adds the fix to NATS's refusal of a temporary consumer.
func refusalError(err error) error {
	fix := "allow one more consumer: raise max_consumers of the stream or of the account, or delete a consumer that nobody needs"
	if errors.Is(err, stream.ErrNoPermission) {
		fix = "give the NATS user all the watcher's permissions, which step 2 of docs/production.md lists"
	}
	return &finding.Error{Code: finding.SweepStalled, Err: err, Fix: fix}
}
