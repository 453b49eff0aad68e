package workflow_test

import (
	"encoding/json"
	"net/url"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/sandbox"
)

const writeEvent = "INSERT INTO outbox (topic, payload) VALUES ('a', '{}')"

// paste runs a printed command as a shell splits it.
func (s *shop) paste(line string, code int, text string) string {
	s.t.Helper()
	words, err := exec.CommandContext(s.t.Context(), "sh", "-c", `printf '%s ' `+strings.TrimPrefix(line, "relay ")).Output()
	if err != nil {
		s.t.Fatalf("a shell refuses %s: %v", line, err)
	}
	return s.do(string(words), code, text)
}

// status asks the relay too, if it listens.
func (s *shop) status(relay *command) (report checkup.StatusReport) {
	s.t.Helper()
	line := "status --json"
	if address := regexp.MustCompile(`http://127\.0\.0\.1:\d+`).FindString(relay.String()); address != "" {
		line += " --relay " + address
	}
	c := s.start(line)
	c.wait()
	if err := json.NewDecoder(strings.NewReader(c.String())).Decode(&report); err != nil {
		s.t.Fatal(err)
	}
	return report
}

// login creates a role with these attributes, and lets the following commands connect as it.
func (s *shop) login(attributes string) (role string) {
	s.t.Helper()
	role = sandbox.Name(s.t)
	s.Exec("CREATE ROLE " + role + " LOGIN PASSWORD 'p' " + attributes)
	address, err := url.Parse(s.Database)
	if err != nil {
		s.t.Fatal(err)
	}
	address.User = url.UserPassword(role, "p")
	s.url = address.String()
	return role
}

func lacks(t *testing.T, output string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if strings.Contains(output, text) {
			t.Errorf("the output has %q:\n%s", text, output)
		}
	}
}
