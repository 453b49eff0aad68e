package harness

import (
	"encoding/json"
	"strings"
	"testing"
)

// Says fails the test unless an output holds all the texts.
func Says(t *testing.T, what, output string, texts ...string) {
	t.Helper()
	output = strings.ReplaceAll(output, `\"`, `"`)
	for _, text := range texts {
		if !strings.Contains(output, text) {
			t.Errorf("%s does not say %q:\n%s", what, text, output)
		}
	}
}

// Lines counts the lines of a text that hold all the words.
func Lines(text string, words ...string) int {
	n := 0
next:
	for line := range strings.Lines(text) {
		for _, word := range words {
			if !strings.Contains(line, word) {
				continue next
			}
		}
		n++
	}
	return n
}

// Coded returns the fields of the lines in a JSON log that have a code.
func Coded(relay *Relay, code string) (found []map[string]any) {
	for line := range strings.Lines(relay.Log()) {
		fields := map[string]any{}
		if json.Unmarshal([]byte(line), &fields) == nil && fields["code"] == code {
			found = append(found, fields)
		}
	}
	return found
}
