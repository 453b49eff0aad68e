// Package pgtext fixes the settings by which PostgreSQL prints values, so that a row gives the same message in every
// session, whether it is read from the WAL or from the table. It also applies all other settings, so that they hold
// behind a proxy and do not outlast relay's connection behind a pooler.
package pgtext

import (
	"maps"
	"strings"
)

// lc_monetary is absent because it determines the amount of a money value, not only its format.
var settings = []setting{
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

// Baseline is the script for [Apply] with which each of relay's connections begins. It restores the defaults that
// relay's statements rely on, whatever the role or the database has set:
//   - A new slot waits for the locks of all write transactions, and a comparison waits behind a migration.
//   - The predicate locks of a serializable reader could make the application's inserts fail.
//   - The driver reads times, intervals and bytea only in their default formats, and relay compares the names of types.
//
// The other timeouts stay, because they end a query that holds a lock on the outbox for long, and the sessions of a
// frozen process. TimeZone stays, too, because it gives a timestamp without a time zone its meaning.
const Baseline = "SET lock_timeout = 0; SET default_transaction_isolation = 'read committed'; " +
	"SET DateStyle = ISO; SET IntervalStyle = postgres; SET bytea_output = hex; SET quote_all_identifiers = off;"

// LongTransactions is the script for [Apply] that a walsender needs. It sends each transaction inside one of its own,
// which lasts for as long as relay does not read.
const LongTransactions = "SET transaction_timeout = 0;"

// Unlimited is the script for [Apply] that removes the time limits of a session. It leaves lock_timeout, of which
// retention has its own.
const Unlimited = "SET idle_in_transaction_session_timeout = 0; SET idle_session_timeout = 0; SET statement_timeout = 0; " +
	"SET transaction_timeout = 0;"

// Set returns the script for [Apply] that fixes the text formats.
func Set() (script string) {
	for _, s := range settings {
		script += "SET " + s.name + " = '" + s.value + "';"
	}
	return script
}

// Reset returns the script that undoes Set, for running a user's SQL.
func Reset() (script string) {
	for _, s := range settings {
		script += "RESET " + s.name + ";"
	}
	return script
}

// SetLocal returns the statements that fix the text formats for the current transaction.
func SetLocal() string { return setLocal(settings) }

// ResetLocal returns the statements that undo Set and SetLocal for the current transaction.
func ResetLocal() string {
	defaults := make([]setting, len(settings))
	for i, s := range settings {
		defaults[i].name = s.name
	}
	return setLocal(defaults)
}
