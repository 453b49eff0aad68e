package app

import (
	"net/url"
	"regexp"
	"slices"

	"github.com/relay/relay/internal/servers"
)

// given returns the settings of a relay that are on the command line, apart from secrets.
func (s *sharedSettings) given() (flags []servers.Flag) {
	for _, set := range s.all {
		values := set.given
		if len(values) == 0 || set.group&(groupOutput|groupLog) != 0 || set.secret && holdsPassword(values[len(values)-1]) {
			continue
		}
		if !set.repeat {
			values = values[len(values)-1:] // the last one counts
		}
		for _, value := range values {
			flag := servers.Flag{Name: set.name, Value: value}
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

// secretQuery matches a password parameter, and the end of a password that contains ? or #.
var secretQuery = regexp.MustCompile(`(?i)(password|pwd|psw) *=|@`)

// holdsPassword reports whether a secret setting may hold a password: all may but a URL without one.
func holdsPassword(text string) bool {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || secretQuery.MatchString(u.RawQuery+"#"+u.Fragment) {
		return true
	}
	_, has := u.User.Password()
	return has || u.User != nil && u.Scheme != "postgres" && u.Scheme != "postgresql" // nats://token@host
}
