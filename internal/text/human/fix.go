package human

import (
	"regexp"
	"strings"
)

// Typed reports whether a line of a fix is to be typed: a command or SQL, not a sentence.
func Typed(line string) bool {
	program, _, _ := strings.Cut(line, " ")
	return program == "nats" || program == "psql" || Invocations(line) != nil || IsSQL(line)
}

// Invocation is one call of relay in a shell line.
type Invocation struct {
	Command string   // the first argument
	Operand string   // the second one, if that is a subcommand or the command's argument
	Flags   []string // with their dashes
	End     int      // the offset in the line after the last argument
}

// Is reports whether the call is of a command, such as "trace" or "slot create".
func (c Invocation) Is(command string) bool {
	return command == c.Command || command == c.Command+" "+c.Operand
}

var shellWord = regexp.MustCompile(`(?:'[^']*'|"[^"]*"|\\.|\S)+`)

// Invocations parses a line of a fix, and returns nil unless all of it has this syntax:
//
//	line       = invocation { "&&" invocation } [ "#" comment ]
//	invocation = "relay" command [ operand ] { flag [ value ] }
//
// A fix has no other structure to go by: it is a string in the API, in the log, and in another relay's /status.
func Invocations(line string) (all []Invocation) {
	var words []string
	end := 0
	for _, at := range shellWord.FindAllStringIndex(line, -1) {
		word := line[at[0]:at[1]]
		if word[0] == '#' {
			break
		}
		if word != "&&" {
			words = append(words, word)
			end = at[1]
			continue
		}
		call, ok := invocation(words, end)
		if !ok {
			return nil
		}
		all = append(all, call)
		words = nil
	}
	if call, ok := invocation(words, end); ok {
		return append(all, call)
	}
	return nil
}

// invocation parses the words of one call of relay, which ends at the offset end. It reports false for a sentence that
// merely begins with "relay": its second word is no command, or a later word stands where no operand or value can.
func invocation(words []string, end int) (call Invocation, ok bool) {
	if len(words) < 2 || words[0] != "relay" {
		return call, false
	}
	call = Invocation{Command: words[1], End: end}
	takesWord := false // the next word may be an operand, or the value of a flag
	switch call.Command {
	case "completion", "explain", "help", "inbox", "outbox", "slot", "stream", "trace":
		takesWord = true // a subcommand or an argument follows
	case "--help", "accept", "doctor", "repair", "run", "setup", "status", "tail", "verify", "version":
	default:
		return call, false
	}
	for _, word := range words[2:] {
		isFlag := word[0] == '-'
		switch {
		case isFlag:
			call.Flags = append(call.Flags, word)
		case !takesWord:
			return call, false
		case call.Flags == nil:
			call.Operand = word
		}
		takesWord = isFlag
	}
	return call, true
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
