package app

import (
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/relay/relay/internal/servers"
)

// given returns the shared settings that are on the command line, so that a printed command can repeat them. It leaves
// out passwords, and the flags of output and log.
func (s *sharedSettings) given() (flags []servers.Flag) {
	for _, set := range s.all {
		aboutOutput := set.group&(groupOutput|groupLog) != 0
		if len(set.given) == 0 || aboutOutput {
			continue
		}
		if set.secret && holdsPassword(set.given[len(set.given)-1]) {
			continue
		}
		for _, value := range set.effectiveFlags() {
			flag := servers.Flag{Name: set.name, Value: value}
			// A switch takes a value only in the form --name=value.
			if set.bool {
				flag = servers.Flag{Name: set.name + "=" + value}
			}
			if !slices.Contains(flags, flag) {
				flags = append(flags, flag)
			}
		}
	}
	return flags
}

// secretQuery matches a password parameter.
var secretQuery = regexp.MustCompile(`(?i)(password|pwd|psw) *=`)

// holdsPassword reports whether a secret setting may hold a password: all may but a URL without one. An @ can end a
// password wherever it stands, as in a list of URLs or after an unencoded slash, and in a NATS URL a user alone is a
// token.
func holdsPassword(text string) bool {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || secretQuery.MatchString(u.RawQuery+"#"+u.Fragment) {
		return true
	}
	_, hasPassword := u.User.Password()
	isPostgres := u.Scheme == "postgres" || u.Scheme == "postgresql"
	harmlessAts := 0
	if isPostgres && u.User != nil && !hasPassword { // postgres://user@host
		harmlessAts = 1
	}
	return strings.Count(text, "@") > harmlessAts
}
