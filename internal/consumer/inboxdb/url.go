package inboxdb

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// pgx reads every string that does not begin with its scheme as a list of keywords, and takes an unknown keyword for a
// setting of the server. So it accepts most strings of other drivers, connects to the default server, and quotes the
// password in its errors. Package dburl translates such strings for the commands. That is no option here, because it
// drops the pool's parameters, and would add modules to each consumer.

const wantedForms = "want postgres://user:password@host:5432/database without quotes and with special characters percent-encoded, " +
	"or host=... dbname=... user=... password='...'"

var (
	// A key has these characters if it is the beginning of a URL, or of a string in quotes.
	noSetting = regexp.MustCompile(`[:/@;"'\x{feff}]`)
	// With these keys, other clients name the server. pgx takes out its own, which are in lower case.
	addressKey = regexp.MustCompile(`(?i)^(host|hostaddr|server|datasource|port)$`)
	urlValue   = regexp.MustCompile(`^["']?[\w+:-]+://`)
	// Npgsql and PDO separate pairs by semicolons, so the first value seems to contain the others.
	semicolonList = regexp.MustCompile(`(?i)^\s*\w+=[^\s']*;(host|server|password|pwd)=`)
	ownHostPair   = regexp.MustCompile(`\shost\s*=`)
	// A slash in a password ends the host. The rest of the password and the real host are then in the database's name.
	hostInPath = regexp.MustCompile(`^postgres(ql)?://[^/?]*:[^/?]*/[^?]*@[^?]*(/|:\d+(\?|$))`)
	// If a user, a password, a host and a port precede the first slash, the rest is really the database's name.
	wholeAddress = regexp.MustCompile(`^\w+://[^/?@]*:[^/?]*@[^/?]+:\d+/`)
	// After a slash and a question mark in a password, they are in the value of a parameter.
	hostInValue = regexp.MustCompile(`@.*(/|:\d+$)`)
	// After an empty value or a wrong separator, the password's pair is part of the previous value.
	passwordPair = regexp.MustCompile(`(?is)(password|pwd)=.*`)

	// pgx repeats parts of its input in quotes, or after these words.
	quotedInput = regexp.MustCompile(`(?s)".*"|(value: |service: ).*`)
)

// ParseURL is pgxpool.ParseConfig with errors that do not quote the string. [OpenPool] refuses what pgx has misread.
func ParseURL(text string) (*pgxpool.Config, error) {
	config, err := pgxpool.ParseConfig(text)
	if errors.As(err, new(*fs.PathError)) {
		return nil, redactedError{err}
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %s", redactedError{err}, wantedForms)
	}
	return config, nil
}

// MisreadError says why pgx has not read a database URL as its author has meant it.
type MisreadError string

func (e MisreadError) Error() string { return string(e) + ": " + wantedForms }

// misreading returns why parsed cannot be what the author of its string has meant, or "".
func misreading(parsed *pgx.ConnConfig) string {
	text := parsed.ConnString()
	// Beside a host in libpq's syntax, the semicolons are part of a password.
	if semicolonList.MatchString(text) && !ownHostPair.MatchString(text) {
		return "its parameters are separated by semicolons"
	}
	if hostInPath.MatchString(text) && !wholeAddress.MatchString(text) {
		return "its password seems to contain a slash"
	}
	if passwordPair.MatchString(parsed.User) || passwordPair.MatchString(parsed.Database) {
		return "an empty value or a wrong separator makes the password part of the name of its user or database"
	}
	for key, value := range parsed.RuntimeParams {
		if reason := misreadSetting(key, value); reason != "" {
			return reason
		}
	}
	for _, attempt := range attempts(parsed) {
		network, _ := pgconn.NetworkAddress(attempt.Host, attempt.Port)
		if network == "tcp" && strings.ContainsAny(attempt.Host, "=;@\"'\r\n") {
			return "its host has a character that no host name has"
		}
	}
	return ""
}

// misreadSetting returns why a parameter that pgx would send to the server is not meant for it, or "".
func misreadSetting(key, value string) string {
	custom := strings.Contains(key, ".")
	takesAnyText := custom || strings.EqualFold(key, "application_name") || key == "options"
	switch {
	case noSetting.MatchString(key):
		return "it is in quotes, begins with a blank, or has the syntax of another driver"
	case addressKey.MatchString(key):
		return "pgx does not know the parameter " + key
	case takesAnyText:
		return ""
	case urlValue.MatchString(value):
		return "the URL is preceded by the name of a variable"
	case hostInValue.MatchString(value):
		return "its password seems to contain a slash"
	}
	return ""
}

// redactedError is an error of pgx's parser without the input. pgx itself masks a password only in the usual spellings.
type redactedError struct{ err error }

func (e redactedError) Error() string {
	text := e.err.Error()
	if parse, ok := errors.AsType[*pgconn.ParseConfigError](e.err); ok {
		blank := *parse
		blank.ConnString = ""
		text = strings.TrimPrefix(blank.Error(), "cannot parse ``: ")
	}
	text = quotedInput.ReplaceAllString(text, "${1}...")
	return passwordPair.ReplaceAllString(text, "${1}=...")
}

func (e redactedError) Unwrap() error { return e.err }
