package human

import (
	"strings"
	"unicode"
)

// Typed reports whether a line of a fix is to be typed: a command or SQL, not a sentence.
func Typed(line string) bool {
	program, _, _ := strings.Cut(line, " ")
	return program == "nats" || program == "psql" || RelayCommand(line) != "" || IsSQL(line)
}

// RelayCommand returns the first argument of a line that invokes relay. For any other line, including a sentence
// about relay, it returns "".
func RelayCommand(line string) string {
	words := strings.Fields(line)
	if len(words) < 2 || words[0] != "relay" {
		return ""
	}
	switch name := words[1]; name {
	case "--help", "completion", "explain", "help", "inbox", "outbox", "slot", "stream", "trace":
		return name
	case "accept", "doctor", "repair", "run", "setup", "status", "tail", "verify", "version": // these take only flags
		if len(words) == 2 || !unicode.IsLetter(rune(words[2][0])) {
			return name
		}
	}
	return ""
}

// IsSQL reports whether a line of a fix begins an SQL statement.
func IsSQL(line string) bool {
	switch first, _, _ := strings.Cut(line, " "); strings.TrimSuffix(first, ";") {
	case "ALTER", "ANALYZE", "BEGIN", "CALL", "CHECKPOINT", "COMMENT", "COMMIT", "CREATE", "DELETE", "DO", "DROP", "GRANT",
		"INSERT", "LOCK", "REINDEX", "RESET", "REVOKE", "ROLLBACK", "SELECT", "SET", "SHOW", "TRUNCATE", "UPDATE", "VACUUM", "WITH":
		return true
	}
	return false
}
