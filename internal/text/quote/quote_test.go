package quote_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"unicode"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/text/quote"
)

func TestMain(m *testing.M) { os.Exit(sandbox.Run(m)) }

// hostile are names that somebody else may have chosen.
var hostile = []string{
	"plain", "Upper", "two words", `it's`, `"quoted"`, `back\slash`, `\'; DROP TABLE x; --`, "$(touch x)", "`touch x`", "a;b", "a&b|c", "$HOME", "*", "", "-rf", "two\nlines", "Straße", "\x1b[31m\tred\u009b",
}

// TestQuoted: a shell and PostgreSQL read each name as it is.
func TestQuoted(t *testing.T) {
	t.Parallel()
	conn, err := pgx.Connect(t.Context(), sandbox.Database(t))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	syntaxes := []string{"on"}
	if sandbox.PG(t).Major() < 19 { // which has only standard literals
		syntaxes = append(syntaxes, "off")
	}
	for _, name := range hostile {
		got, err := exec.CommandContext(t.Context(), "sh", "-c", "printf %s "+quote.Shell(name)).Output() //nolint:gosec // that is the test
		if name == "-rf" {
			got, err = exec.CommandContext(t.Context(), "sh", "-c", "printf %s -- "+quote.Shell(name)).Output() //nolint:gosec // that is the test
			got = got[len("--"):]
		}
		if err != nil || string(got) != name {
			t.Errorf("a shell reads %q as %q, %v", name, got, err)
		}
		for _, conforming := range syntaxes {
			var text string
			if _, err := conn.Exec(t.Context(), "SET standard_conforming_strings = "+conforming); err != nil {
				t.Fatal(err)
			}
			results, err := conn.PgConn().Exec(t.Context(), "SELECT "+quote.SQL(name)).ReadAll()
			if err == nil {
				text = string(results[0].Rows[0][0])
			}
			if err != nil || text != name {
				t.Errorf("PostgreSQL reads %q as %q, %v", name, text, err)
			}
		}
	}
}

func TestShellIsPrintable(t *testing.T) {
	t.Parallel()
	var every []byte
	for c := 1; c < 256; c++ {
		every = append(every, byte(c), '7')
	}
	for name, shell := range map[string]string{string(every): "sh", "-%s\u009b\u202e": "sh", "a\n\n": "bash"} {
		word := quote.Shell(name)
		got, err := exec.CommandContext(t.Context(), shell, "-c", "printf %s "+word).Output()
		if err != nil || string(got) != name || strings.ContainsFunc(word, func(r rune) bool { return !unicode.IsPrint(r) }) {
			t.Errorf("%s reads %q as %q, want %q: %v", shell, word, got, name, err)
		}
	}
}
