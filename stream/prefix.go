package stream

import "strings"

// apiPrefix returns what the subjects of the JetStream API begin with. The name of a domain has no dot, so a final one
// marks a literal prefix.
func apiPrefix(domain string) string {
	switch {
	case domain == "":
		return "$JS.API."
	case strings.HasSuffix(domain, "."):
		return domain
	}
	return "$JS." + domain + ".API."
}

// resolveAPI validates JSDomain or JSAPIPrefix, of which only one may be given. It copies a prefix to JSDomain, with a
// final dot that tells it from a domain's name, so that all other code needs only JSDomain. A JSDomain that is this
// copy already is no conflict, so a second call changes nothing.
func (c *ConnConfig) resolveAPI() error {
	if c.JSAPIPrefix == "" {
		return checkToken("js-domain", c.JSDomain)
	}
	subject := strings.TrimSuffix(c.JSAPIPrefix, ".")
	switch {
	case !literal(subject):
		return &ConfigError{Key: "js-api-prefix", Value: c.JSAPIPrefix, Reason: "want a subject without wildcards, for example JS.shared.API"}
	case c.JSDomain != "" && c.JSDomain != subject+".":
		return &ConfigError{Key: "js-api-prefix", Value: c.JSAPIPrefix, Reason: "give js-domain or js-api-prefix, not both"}
	}
	c.JSDomain = subject + "."
	return nil
}

func checkInboxes(prefix string) error {
	if prefix != "" && !literal(prefix) {
		return &ConfigError{Key: "nats-inbox-prefix", Value: prefix, Reason: "want a subject without wildcards, for example _INBOX_relay"}
	}
	return nil
}

// literal reports whether a subject is valid and has no wildcard.
func literal(subject string) bool {
	for token := range strings.SplitSeq(subject, ".") {
		if token == "" || strings.ContainsAny(token, " \t\r\n*>") {
			return false
		}
	}
	return true
}
