package test

import "strings"

// withoutPlaceholder removes the placeholder for the database's URL from a printed command. The harness passes that URL
// to each command, and relay does not print it, because it has a password.
func withoutPlaceholder(line string) string {
	return strings.ReplaceAll(line, " --database-url URL", "")
}
