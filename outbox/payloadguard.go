package outbox

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// The payload guard makes an INSERT fail if PostgreSQL would store other bytes than the writer was given. That happens
// in two ways if Writer.PayloadType is wrong:
//
//   - A bytea column reads the backslashes of a string as escapes, unless the driver has escaped them, as lib/pq does.
//   - A text column keeps the hexadecimal digits of bytes, if the driver has sent them without asking for the type.
//
// Both depend only on the driver and on the column's type. So the statement gets one more argument, the probe, which
// the driver sends like the payloads, and it checks that the probe has kept its size. That takes no further round
// trip, no privilege but INSERT, and no state on the connection.
const (
	// payloadProbe is valid in every payload type, and no type gives it one of the sizes that guardedSQL refuses.
	payloadProbe = `"\\"`
	// guardRefusal is the text that the guard casts to boolean, because plain SQL has no other way to raise an error.
	guardRefusal = "wrong Writer.PayloadType"
)

// needsGuard reports whether a wrong PayloadType could change one of the payloads. Every column type reads a string
// without a backslash as it is.
func (w *Writer) needsGuard(drafts []Draft) bool {
	if w.PayloadType == "bytea" {
		return true
	}
	return slices.ContainsFunc(drafts, func(d Draft) bool { return bytes.IndexByte(d.Payload, '\\') >= 0 })
}

// payloadArgument returns a payload in the form in which the driver gets it.
func (w *Writer) payloadArgument(payload []byte) any {
	if w.PayloadType != "bytea" {
		return string(payload)
	}
	if payload == nil { // pgx would send NULL
		return []byte{}
	}
	return payload
}

// nullPayloadSQL returns a NULL of the payload column's type. It names the table as a type, which needs no privilege.
func (w *Writer) nullPayloadSQL() string {
	return "(NULL::" + w.tableSQL() + ")." + pgx.Identifier{w.Layout.Column(ColumnPayload)}.Sanitize()
}

// typedSQL gives a parameter the type of the expression null, or the base type if that is a domain. Drivers do not know
// domains, so they could otherwise send a payload in another form than the probe.
func typedSQL(null, parameter string) string {
	return "COALESCE(" + null + ", " + parameter + ")"
}

// guardedSQL returns an expression that fails if probe was changed in one of the two ways, and that is value otherwise.
// pg_column_size takes every type, so probe is named only once: each mention of the table's type takes time to parse.
func guardedSQL(value, probe string) string {
	const (
		header    = 4 // of a value of variable length
		unescaped = header + len(payloadProbe) - 1
		inHex     = header + len(`\x`) + 2*len(payloadProbe)
	)
	return fmt.Sprintf("CASE WHEN (CASE pg_column_size(%s) WHEN %d THEN '%[4]s' WHEN %[3]d THEN '%[4]s' ELSE 'true' END)::boolean THEN %s END",
		probe, unescaped, inHex, guardRefusal, value)
}

// isGuardRefusal reports whether the guard has failed a statement. Its SQLSTATE is that of any malformed value, but
// PostgreSQL quotes the guard's text in every language.
func isGuardRefusal(err error) bool {
	return isRefusedValue(err) && strings.Contains(err.Error(), guardRefusal)
}

// isRefusedValue reports whether PostgreSQL has refused a value. The errors of pgx and lib/pq both have SQLState.
func isRefusedValue(err error) bool {
	const (
		dataException = "22"
		internalError = "XX000" // of jsonb, for a parameter in another binary format
	)
	refusal, is := errors.AsType[interface {
		error
		SQLState() string
	}](err)
	return is && (strings.HasPrefix(refusal.SQLState(), dataException) || refusal.SQLState() == internalError)
}
