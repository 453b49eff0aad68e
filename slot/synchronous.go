package slot

import (
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5"
)

// Synchronous decides which standbys a COMMIT waits for.
type Synchronous struct {
	Names       string   `json:"names"`       // the setting synchronous_standby_names; empty: a COMMIT waits for nobody
	Application string   `json:"application"` // the application_name of the slot's holder, or of this connection if nobody holds it
	Standbys    []string `json:"standbys"`    // the application_names of the connected standby servers; nil if Names is empty
}

// counts reports whether PostgreSQL takes the relay for a synchronous standby, which it decides by the name of the
// walsender alone. Then each COMMIT waits for a confirmation of the relay, and so for NATS. everybody means that the
// setting contains *.
func (s Synchronous) counts() (counts, everybody bool) {
	for _, name := range s.members() {
		everybody = everybody || name == "*"
		counts = counts || name == "*" || strings.EqualFold(name, s.Application)
	}
	return counts, everybody
}

// members returns the names in the setting. It is a list, or a list in parentheses after FIRST n, ANY n or n.
func (s Synchronous) members() (names []string) {
	if s.Names == "" {
		return nil
	}
	// A word is a quoted name, a parenthesis or comma, or a bare name.
	for _, word := range regexp.MustCompile(`"(?:[^"]|"")*"|[(),]|[^\s(),"]+`).FindAllString(s.Names, -1) {
		switch {
		case word == "(":
			names = nil // the words so far were FIRST, ANY or the number
		case word == ",", word == ")":
		case word[0] == '"':
			names = append(names, strings.ReplaceAll(word[1:len(word)-1], `""`, `"`))
		default:
			names = append(names, word)
		}
	}
	return names
}

// withStandbys returns the setting with the names of the connected standbys in place of *.
func (s Synchronous) withStandbys() string {
	names := "THE_STANDBYS_APPLICATION_NAME"
	if len(s.Standbys) > 0 {
		quoted := make([]string, len(s.Standbys))
		for i, name := range s.Standbys {
			quoted[i] = pgx.Identifier{name}.Sanitize()
		}
		names = strings.Join(quoted, ", ")
	}
	return strings.NewReplacer(`"*"`, names, "*", names).Replace(s.Names)
}
