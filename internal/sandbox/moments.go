package sandbox

import "strings"

// IsPublish, Ack, IsTailRead and SecondInsert match messages that mark moments on the path of an event. They are for
// [HoldFirst]: a relay stops at the moment whose message is held.

// IsPublish matches an event on its way to JetStream.
func IsPublish(m NATSMessage) bool {
	return m.ToServer && m.Op == "HPUB" && !strings.HasPrefix(m.Subject, "$")
}

// Ack returns a condition that matches JetStream's ack of an event, or the read that replaces it while a batch stays open.
func Ack() func(NATSMessage) bool {
	open := 0 // the connection with an open batch
	return func(m NATSMessage) bool {
		if IsPublish(m) {
			if open = 0; strings.HasSuffix(m.Reply, ".1.$FI") {
				open = m.Connection
			}
		}
		return !m.ToServer && (strings.HasPrefix(string(m.Body), `{"stream":"`) ||
			m.Connection == open && strings.Contains(string(m.Body), "stream_msg_get_response"))
	}
}

// IsTailRead matches the requests by which a new leader reads the end of the stream. A standby looks at the newest message of
// any subject, too; those requests do not match.
func IsTailRead(m NATSMessage) bool {
	return m.ToServer && strings.HasPrefix(m.Subject, "$JS.API.STREAM.MSG.GET.") &&
		!strings.Contains(string(m.Body), `"last_by_subj":"\u003e"`) // ">", as encoding/json writes it
}

// SecondInsert returns a condition that matches the second row of a transaction.
func SecondInsert() func(PgMessage) bool {
	n := 0
	return func(m PgMessage) bool {
		switch m.Pgoutput {
		case 'B':
			n = 0
		case 'I':
			n++
		}
		return m.Pgoutput == 'I' && n == 2
	}
}
