package app

import (
	"net/url"
	"regexp"
	"strings"
)

// secrecy says which values of a setting a printed command must not show.
type secrecy int

const (
	publicValue  secrecy = iota // only one that has a password in the syntax of an address, and so is probably misplaced
	addressValue                // each that may have a password or a token; a complaint shows none
	secretValue                 // all
)

// hides reports whether a value of the setting must not be printed.
func (s *setting) hides(value string) bool {
	switch s.secrecy {
	case secretValue:
		return true
	case addressValue:
		return holdsPassword(value)
	default:
		return hasCredentials(value)
	}
}

var (
	// secretQuery matches a password parameter.
	secretQuery = regexp.MustCompile(`(?i)(password|pwd|psw) *=`)
	// credentials matches a URL with a user, a text that begins like user:password@, a password parameter, and a flag
	// with its value, which an empty variable in a script makes the value of the flag before it. It spares SQL such as
	// payload::jsonb@>'{}' and has_password=true, and headers such as Reply-To=mailto:ops@example.com.
	credentials = regexp.MustCompile(`(?is)://([^/\s]*|[^/\s]*:\S*)@|^\W*[\w+.-]+:[^:].*@|\b(ssl|pg)?(password|pwd|psw) *=|^--?[a-z][\w-]*=`)
)

// hasCredentials reports whether a text of any kind looks like a server's address with a password or a token.
func hasCredentials(text string) bool { return credentials.MatchString(text) }

// holdsPassword reports whether a server's address may hold a password: all may but a URL or a host without one. An @
// can end a password wherever it stands, as in a list of URLs or after an unencoded slash, and in a NATS URL a user
// alone is a token.
func holdsPassword(text string) bool {
	if isBareHost := !strings.Contains(text, "://") && !strings.Contains(text, "="); isBareHost {
		text = "//" + text
	}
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

// addressOrSetting matches a word that has a URL, a user, a variable's value, or a flag with its value.
var addressOrSetting = regexp.MustCompile(`://|[@=]|(^|\s)-\S+\s`)

// mayHoldSecret reports whether a word of the command line that relay cannot place must not be printed. No flag says
// what such a word is, so the rule is wider than for a value.
func mayHoldSecret(word string) bool { return addressOrSetting.MatchString(word) }

// hiddenWord returns the key of a complaint about such a word. what is the word's role, such as "an argument".
func hiddenWord(what string) string {
	return what + " that looks like a URL or a setting (not shown, it may hold a secret)"
}
