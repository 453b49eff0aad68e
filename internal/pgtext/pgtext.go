// Package pgtext fixes the settings by which PostgreSQL prints values, so that a row gives the same message in every session,
// whether it is read from the WAL or from the table. It also makes session settings hold behind a proxy.
package pgtext

import (
	"maps"
	"strings"
)

// lc_monetary is absent because it determines the amount of a money value, not only its format.
var settings = []struct{ name, value string }{
	{"bytea_output", "hex"},
	{"DateStyle", "ISO"},
	{"extra_float_digits", "1"},
	{"IntervalStyle", "postgres"},
	{"TimeZone", "UTC"},
}

// Startup puts the settings into a connection's startup parameters, replacing any other spelling of their names.
func Startup(params map[string]string) {
	for _, s := range settings {
		maps.DeleteFunc(params, func(name, _ string) bool { return strings.EqualFold(name, s.name) })
		params[s.name] = s.value
	}
}

// Unlimited removes the time limits of a session. Not every version has all of them.
const Unlimited = `SELECT set_config(name, '0', false) FROM pg_settings WHERE name IN
	('idle_in_transaction_session_timeout', 'idle_session_timeout', 'statement_timeout', 'transaction_timeout');`

// Set returns the statements that apply the settings to the session.
func Set() string { return set("SET ") }

// SetLocal is Set for the current transaction.
func SetLocal() string { return set("SET LOCAL ") }

func set(command string) (sql string) {
	for _, s := range settings {
		sql += command + s.name + " = '" + s.value + "';"
	}
	return sql
}

// Reset returns the statements that undo Set, for running a user's SQL.
func Reset() (sql string) {
	for _, s := range settings {
		sql += "RESET " + s.name + ";"
	}
	return sql
}
