package dburl

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/relay/relay/internal/text/typed"
)

// maxParams bounds the work of diagnose. libpq has about 50.
const maxParams = 256

var errSyntax = errors.New("cannot be read (not shown, it may hold a password): want postgres://user:password@host:5432/database " +
	"with special characters percent-encoded, or host=... dbname=... user=... password='...'")

var errPasswordInAName = errors.New("the password is part of the name of a user, a database or a file: " +
	"look for an empty value or a wrong separator before it")

type dialect string

const (
	libpq  dialect = "libpq"
	jdbc   dialect = "JDBC"
	npgsql dialect = "Npgsql"
)

// source is a connection string taken apart.
type source struct {
	dialect dialect
	base    string  // a URL up to its query, untouched but for the scheme; "" for a list of keywords
	params  []param // decoded; the last of a key wins
}

type param struct{ key, value string }

const keyPattern = `[A-Za-z_][\w.$-]*`

var (
	// As in libpq, the user part ends at the first @ before a slash, and may contain a question mark.
	urlForm     = regexp.MustCompile(`(?s)^(?P<scheme>[A-Za-z][\w+:-]*)://(?P<user>[^@/]*@)?(?P<hosts>[^/?]*)(?P<path>[^?]*)\??(?P<query>.*)$`)
	schemes     = regexp.MustCompile(`^((jdbc|r2dbc):([\w-]+:)?)?(postgres|postgresql|postgis|pgsql|psql|pg|pgx5?|ecto)(\+\w+)?$`)
	urlThenMore = regexp.MustCompile(`^["']?[\w+:-]+://\S*(\s+[#;]|\s*[\r\n])`)
	hostInPath  = regexp.MustCompile(`@.*(/|:\d+$)`) // after a slash in a password, whose rest would be logged as the database
	passwordKey = regexp.MustCompile(`(?i)(password|pwd)=`)
	keyForm     = regexp.MustCompile(`^` + keyPattern + `$`)

	keywordPair = regexp.MustCompile(`(?s)^\s*(` + keyPattern + `)\s*=\s*(?:'((?:\\.|[^\\'])*)'|((?:\\.?|[^\\\s'])(?:\\.?|[^\\\s])*)|$)\s*`)
	escaped     = regexp.MustCompile(`(?s)\\(.?)`)
	npgsqlPair  = regexp.MustCompile(`^[\s;]*([A-Za-z][\w ]*?)\s*=\s*(?:"((?:""|[^"])*)"|'((?:''|[^'])*)'|([^;"'][^;]*?|))\s*(?:;[\s;]*|$)`)
	npgsqlSign  = regexp.MustCompile(`(?i)^\s*(host|server)\s*=|;\s*(host|server|port|database|user ?(name|id)?|password)\s*=`)
)

// split takes a connection string apart, as a URL or as a list of keywords.
func split(text string) (s source, err error) {
	plain := typed.Unquote(text)
	// Unquote also trims. A final backslash may have escaped a trimmed blank, which is part of a password.
	if strings.HasSuffix(plain, `\`) {
		plain = text
	}
	if urlThenMore.MatchString(plain) {
		return s, errors.New("the URL is followed by a comment or another line: remove that")
	}
	if m := urlForm.FindStringSubmatch(plain); m != nil {
		group := func(name string) string { return m[urlForm.SubexpIndex(name)] }
		if hostInPath.MatchString(group("path")) { // the password may have a slash, and its rest would be logged
			return s, errSyntax
		}
		s, err = splitURL(strings.ToLower(group("scheme")), group("user")+group("hosts")+group("path"), group("query"))
	} else {
		s, err = splitList(strings.TrimPrefix(plain, "pgsql:")) // PHP's PDO
	}
	if len(s.params) > maxParams {
		return s, tooMany(len(s.params))
	}
	return s, err
}

func tooMany(params int) error {
	return fmt.Errorf("has %d parameters, over the limit of %d", params, maxParams)
}

// splitURL returns the source of a URL, whose query it decodes into parameters. address is all between :// and the
// query. The scheme may be another driver's, and becomes postgres.
func splitURL(scheme, address, query string) (source, error) {
	if !schemes.MatchString(scheme) {
		name, _, _ := strings.Cut(strings.TrimPrefix(scheme, "jdbc:"), ":")
		return source{}, fmt.Errorf("scheme %q is not postgres or postgresql", name)
	}
	s, decode := source{dialect: libpq, base: "postgres://" + address}, url.PathUnescape
	if strings.HasPrefix(scheme, "jdbc:") {
		s.dialect = jdbc
		decode = url.QueryUnescape // + is a blank
	}
	pairs := strings.FieldsFunc(query, func(r rune) bool { return r == '&' })
	if len(pairs) > maxParams { // before a malformed one hides that
		return s, tooMany(len(pairs))
	}
	for _, pair := range pairs {
		key, value, paired := strings.Cut(pair, "=")
		// An unknown parameter whose value has an @ and a host may be the rest of a password that contains /, ? and =.
		// The password's beginning would be logged as port and database.
		if hostInPath.MatchString(value) && canonical[fold(key)] == "" {
			return s, errSyntax
		}
		key, badKey := decode(strings.Trim(key, " "))
		value, badValue := decode(strings.Trim(value, " "))
		lacksValue := !paired && s.dialect != jdbc // only JDBC allows a key alone
		if badKey != nil || badValue != nil || !keyForm.MatchString(key) || lacksValue {
			return s, errSyntax
		}
		s.params = append(s.params, param{key, value})
	}
	return s, nil
}

// splitList parses a list of keywords and values: libpq's, separated by blanks, or Npgsql's, separated by semicolons.
// It tries libpq's syntax first. That allows a semicolon in any value, so a text that it can read may still be
// Npgsql's.
func splitList(text string) (source, error) {
	if strings.HasPrefix(strings.ToLower(text), "jdbc:") {
		return source{}, errors.New("the JDBC connection string names no host: want jdbc:postgresql://host:5432/database")
	}
	params, ok := scan(keywordPair, text, libpqValue)
	if !ok {
		if strings.Contains(text, ";") {
			return splitNpgsql(text)
		}
		return source{dialect: libpq}, errSyntax
	}
	if len(params) > 0 && assignsURL(params[0]) {
		return source{}, fmt.Errorf("the URL is preceded by %s=: remove that", params[0].key)
	}
	if len(params) > 0 && misreadNpgsql(text, params) {
		return splitNpgsql(text)
	}
	return source{dialect: libpq, params: params}, nil
}

// libpqValue decodes the value in a match of keywordPair.
func libpqValue(match []string) string {
	quoted := match[2]
	bare := match[3]
	return escaped.ReplaceAllString(quoted+bare, "$1") // at most one is set
}

// assignsURL reports whether a pair is a line of an environment file, such as DATABASE_URL=postgres://..., that was
// pasted whole.
func assignsURL(p param) bool {
	customSetting := strings.Contains(p.key, ".") // of the server
	unknownKey := canonical[fold(p.key)] == "" && !customSetting
	return unknownKey && urlForm.MatchString(typed.Unquote(p.value))
}

// misreadNpgsql reports whether a text is Npgsql's, although libpq's syntax has split it into params, at least one.
// libpq reads Host=a;Port=1 as one pair, whose value has a semicolon.
func misreadNpgsql(text string, params []param) bool {
	first := params[0]
	if !strings.Contains(first.value, ";") {
		return false
	}
	hasCapitals := first.key != strings.ToLower(first.key) // libpq's keywords have none
	plainHost := slices.ContainsFunc(params, func(p param) bool { return p.key == "host" && !strings.Contains(p.value, ";") })
	hasNpgsqlKeys := !plainHost && npgsqlSign.MatchString(text)
	return hasCapitals || hasNpgsqlKeys
}

// splitNpgsql parses Npgsql's list of keywords and values.
func splitNpgsql(text string) (source, error) {
	params, ok := scan(npgsqlPair, text, func(m []string) string {
		doubleQuoted := strings.ReplaceAll(m[2], `""`, `"`)
		singleQuoted := strings.ReplaceAll(m[3], "''", "'")
		bare := m[4]
		return doubleQuoted + singleQuoted + bare // at most one is set
	})
	if !ok {
		return source{dialect: npgsql}, errors.New(`cannot be read as an Npgsql connection string (not shown, it may hold a password): ` +
			`want Host=...;Database=...;Username=...;Password="..."`)
	}
	return source{dialect: npgsql, params: params}, nil
}

// scan splits a text into parameters, and reports whether it consists of pairs and nothing else. pair matches one pair
// at the start of a text, with the key as its first group, and value decodes the value from the match.
func scan(pair *regexp.Regexp, text string, value func(match []string) string) (params []param, ok bool) {
	for text != "" {
		m := pair.FindStringSubmatch(text)
		if m == nil {
			return nil, false
		}
		params = append(params, param{m[1], value(m)})
		text = text[len(m[0]):]
	}
	return params, true
}

// String returns the source in libpq's syntax: as a URL if it was one (s.base), and else as a list of keywords.
func (s source) String() string {
	var pairs []string
	if s.base == "" {
		escape := strings.NewReplacer(`\`, `\\`, `'`, `\'`)
		for _, p := range s.params {
			pairs = append(pairs, p.key+"='"+escape.Replace(p.value)+"'")
		}
		return strings.Join(pairs, " ")
	}
	for _, p := range s.params {
		pairs = append(pairs, p.key+"="+strings.ReplaceAll(url.QueryEscape(p.value), "+", "%20"))
	}
	return strings.TrimSuffix(s.base+"?"+strings.Join(pairs, "&"), "?")
}

func (s source) get(key string) (value string, given bool) {
	for _, p := range slices.Backward(s.params) {
		if p.key == key {
			return p.value, true
		}
	}
	return "", false
}

// take removes a parameter and returns its value.
func (s *source) take(key string) string {
	value, _ := s.get(key)
	s.params = slices.DeleteFunc(s.params, func(p param) bool { return p.key == key })
	return value
}

// part returns a named group of urlForm.
func (s source) part(name string) string {
	if m := urlForm.FindStringSubmatch(s.base); m != nil {
		return m[urlForm.SubexpIndex(name)]
	}
	return ""
}

// hasHost reports whether the source names every host itself. An empty element of the list stands for the default
// server.
func (s source) hasHost() bool {
	hosts, given := s.get("host")
	if !given {
		hosts = s.part("hosts")
	}
	return !slices.ContainsFunc(strings.Split(hosts, ","), func(h string) bool { return h == "" || !given && h[0] == ':' })
}

// hasPasswordInAName reports whether the password's pair has become part of a name that logs and errors show, as in
// "user= password=secret" or "postgres://db/shop&password=secret".
func (s source) hasPasswordInAName() bool {
	for _, key := range []string{"user", "dbname", "database", "passfile", "servicefile", "sslcert", "sslkey", "sslrootcert"} {
		if name, _ := s.get(key); passwordKey.MatchString(name) {
			return true
		}
	}
	return passwordKey.MatchString(s.part("path"))
}
