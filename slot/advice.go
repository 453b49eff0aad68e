package slot

import (
	"context"
	"crypto/x509"
	"errors"
	"io/fs"
	"net"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/text/netfault"
)

// classify reports whether a retry is pointless, and what helps. It decides by SQLSTATE, operation and type, never by
// text. A fix contains no names and no secrets, and is empty where the cause is unknown.
func classify(err error) (permanent bool, fix string) {
	connecting := errors.As(err, new(*pgconn.ConnectError))
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		op := operationOf(refusal, connecting)
		// The codes are invalid_catalog_name, insufficient_privilege, protocol_violation,
		// object_not_in_prerequisite_state and configuration_limit_exceeded.
		permanent = op == applyingParameter || IsRefused(err) ||
			slices.Contains([]string{"3D000", codeInsufficientPrivilege, "08P01", "55000", "53400"}, refusal.Code)
		// A setting such as output_plugin_libraries refuses with the same code as a missing attribute, but with a hint.
		if op == replicating && refusal.Code == codeInsufficientPrivilege && refusal.Hint != "" {
			return permanent, "PostgreSQL's hint: " + strings.Join(strings.Fields(refusal.Hint), " ")
		}
		return permanent, adviceFor(op, refusal.Code)
	}
	switch {
	case err == nil, errors.Is(err, context.Canceled):
		return false, ""
	case errors.Is(err, ErrConfig):
		return true, "correct the name"
	case errors.Is(err, ErrFailoverVersion):
		return true, "leave --failover out, or upgrade the server"
	case errors.As(err, new(*pgconn.ParseConfigError)):
		return true, "check the database URL and the PG* variables"
	case errors.As(err, new(x509.UnknownAuthorityError)), errors.As(err, new(x509.HostnameError)):
		return false, "the server's certificate is not trusted: check sslmode and sslrootcert of the database URL"
	case errors.As(err, new(*fs.PathError)): // its errno would pass for a net.Error
		return false, ""
	case netfault.IsDNSOutage(err):
		return false, netfault.DNSOutageFix
	case netfault.IsTLSAlert(err):
		return false, "the server refuses the TLS handshake: check sslcert and sslkey of the database URL, and the server's log"
	case !connecting && errors.Is(err, context.DeadlineExceeded):
		return false, "check the network and the server's load, and pg_stat_activity for lock waits"
	case errors.As(err, new(net.Error)):
		return false, "the server cannot be reached: check host, port and network, and that it is up"
	}
	return false, ""
}

// operation is what the server was doing when it failed. One SQLSTATE has unrelated causes: 55000 is a wrong wal_level
// for a slot, and a default partition for DETACH CONCURRENTLY.
type operation int

const (
	anyOperation      operation = iota
	applyingParameter           // of the startup packet
	openingDatabase
	replicating
	checkingRowSecurity
	checkingPrivilege
	readingWALPosition
)

// operationOf returns what the server was doing when it raised an error. It goes by the error's source location, which
// unlike its message is never translated. If a later version of PostgreSQL moves the code, only the advice is lost.
func operationOf(e *pgconn.PgError, connecting bool) operation {
	switch {
	case connecting && (e.File == "guc.c" || e.Routine == "process_postgres_switches"):
		return applyingParameter
	case e.Routine == "CheckMyDatabase":
		return openingDatabase
	case e.Routine == "InitPostgres", e.Routine == "get_publication_oid":
		return replicating
	}
	switch e.File {
	case "slot.c", "slotfuncs.c", "logical.c", "logicalfuncs.c", "walsender.c":
		return replicating
	case "": // from a proxy, and replication is what those refuse
		return replicating
	case "rls.c":
		return checkingRowSecurity
	case "aclchk.c":
		return checkingPrivilege
	case "xlogfuncs.c":
		return readingWALPosition
	}
	return anyOperation
}

// adviceFor returns the fix of the first rule that matches an operation and an SQLSTATE, or "".
func adviceFor(op operation, code string) string {
	const primary = "the server is a standby or read-only: connect to the primary"
	for _, rule := range []struct {
		op        operation
		code, fix string // code may be a prefix
	}{
		{applyingParameter, "", "correct this parameter, or take it out of the database URL or PGOPTIONS"},
		{openingDatabase, codeInsufficientPrivilege, "the role needs the CONNECT privilege on the database"},
		{checkingRowSecurity, codeInsufficientPrivilege, "row level security would hide rows: " +
			"the role needs BYPASSRLS, or membership in the table's owner (docs/security.md#row-level-security)"},
		{checkingPrivilege, codeInsufficientPrivilege, "the role lacks a privilege on this object: docs/security.md lists those of each command"},
		{readingWALPosition, "55000", primary},

		{replicating, codeInsufficientPrivilege, "streaming and slots need the role attribute REPLICATION " +
			"(ALTER ROLE ... REPLICATION, as a superuser; relay doctor prints a managed service's way)"},
		{replicating, "08P01", "a pooler or another proxy before the server does not support replication: connect directly to PostgreSQL"},
		{replicating, "55000", "logical decoding needs wal_level = logical and a valid slot: relay doctor checks both"},
		{replicating, "53400", "all replication slots are taken: drop an unused one (relay slot list), " +
			"or raise max_replication_slots (needs a restart)"},
		{replicating, codeObjectInUse, "another relay holds the slot"},
		{replicating, codeUndefinedObject, "the slot or the publication is missing: relay doctor prints the fix"},

		{anyOperation, "28", "the server refuses the login: check user and password, and that pg_hba.conf has a line " +
			"for this user, address and database"},
		{anyOperation, "3D000", "the database does not exist: check the database URL"},
		{anyOperation, "53300", "no free connection: raise max_wal_senders or max_connections, or the limit of the role or database"},
		{anyOperation, "53100", "the server's disk is full"},
		{anyOperation, "25006", primary + "; if this is the primary, turn default_transaction_read_only off, as relay doctor prints"},
		{anyOperation, "57P0", "the server is starting, stopping or has ended the connection"},
		{anyOperation, "080", "the connection to the server failed: check host, port and network, and that it is up"},
	} {
		if (rule.op == op || rule.op == anyOperation) && strings.HasPrefix(code, rule.code) {
			return rule.fix
		}
	}
	return ""
}
