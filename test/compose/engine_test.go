package compose_test

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

// engineEnv names the engine, as DOCKER_HOST does. The test has a variable of its own, because it builds and pulls
// images, which nobody should get only for having Docker installed.
const engineEnv = "RELAY_TEST_DOCKER_HOST"

// setupFailed is what the manual tells its reader to look for in the output of up.
const setupFailed = `service "setup" didn't complete successfully`

// TestUnderEngine runs docker-compose.yml under Docker, with the commands of the manual.
func TestUnderEngine(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	host := os.Getenv(engineEnv)
	if host == "" {
		t.Skipf("needs a Docker engine, for example %s=unix:///var/run/docker.sock", engineEnv)
	}
	project := newStack(t, host)
	for _, step := range []struct {
		name string
		run  func(*testing.T, stack)
	}{
		{"first event", firstEvent},
		{"kills", kills},
		{"crashes", crashes},
		{"restart", restart},
		{"down and up", downAndUp},
		{"lost slot", lostSlot},
		{"lost slot without setup", lostSlotWithoutSetup},
		{"failed first setup", failedFirstSetup},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.run(t, project) }) {
			return // each step begins with what the one before has left
		}
	}
}

// Without the variable the test is skipped, and the workflow would pass all the same.
func TestWorkflowGivesAnEngine(t *testing.T) {
	t.Parallel()
	workflow := readFile(t, ".github/workflows/ci.yml")
	for _, want := range []string{engineEnv + ": ${{ matrix.engine }}", " engine: unix://"} {
		if !strings.Contains(workflow, want) {
			t.Errorf("ci.yml lacks %q", want)
		}
	}
}

// manual returns the lines of the block of Compose commands in docs/deploying.md that contains a word.
func manual(t *testing.T, word string) []string {
	t.Helper()
	blocks := regexp.MustCompile(`(?m)(^docker compose .*\n)+`).FindAllString(readFile(t, "docs/deploying.md"), -1)
	i := slices.IndexFunc(blocks, func(block string) bool { return strings.Contains(block, word) })
	if i < 0 {
		t.Fatalf("docs/deploying.md has no Compose command with %q", word)
	}
	return strings.Split(strings.TrimSpace(blocks[i]), "\n")
}

func firstEvent(t *testing.T, s stack) {
	lines := manual(t, "--build")
	last := len(lines) - 1
	for _, line := range lines[:last] {
		s.paste(t, line).succeeds(t)
	}
	tail := s.paste(t, lines[last])
	tail.shows(t, s.sql(t, "SELECT id FROM outbox"))
	tail.press(t, "\x03") // Ctrl-C
	tail.succeeds(t)
	s.delivers(t)
}

// kills sends SIGKILL through the engine. Docker takes that for the operator's wish, so the service needs an up.
func kills(t *testing.T, s stack) {
	for _, service := range []string{"relay", "nats", "postgres"} {
		s.underWrites(t, func() {
			s.compose(t, "kill", service)
			s.compose(t, "up", "--detach")
		})
		s.delivers(t)
	}
}

// crashes lets each service die behind the engine's back, after which it must return without a command.
func crashes(t *testing.T, s stack) {
	for _, service := range []string{"relay", "nats", "postgres"} {
		s.underWrites(t, func() { s.crash(t, service) })
		s.delivers(t)
	}
}

func restart(t *testing.T, s stack) {
	s.underWrites(t, func() { s.compose(t, "restart") })
	s.delivers(t)
}

func downAndUp(t *testing.T, s stack) {
	s.compose(t, "stop", "relay")
	s.sql(t, insertEvent)
	before := s.sql(t, tableIDs)
	s.compose(t, "down")
	s.compose(t, "up", "--detach")
	if after := s.sql(t, tableIDs); after != before {
		t.Fatal("the table has not kept its events")
	}
	s.delivers(t)
}

func lostSlot(t *testing.T, s stack) {
	loseSlot(t, s)
	upFails(t, s, "relay repair")
	repairSlot(t, s)
}

// lostSlotWithoutSetup has the engine start the relay, as its restart policy does. The relay then exits again and again.
func lostSlotWithoutSetup(t *testing.T, s stack) {
	container := s.compose(t, "ps", "--quiet", "relay")
	loseSlot(t, s)
	s.docker(t, "start", container)
	sandbox.WaitFor(t, sandbox.Patience, "the relay's log names the repair", func() (bool, error) {
		log, err := s.try(t, "compose", "logs", "relay")
		return strings.Contains(log, "relay repair"), err
	})
	repairSlot(t, s)
}

// loseSlot stops the relay, and drops the slot while an event is pending.
func loseSlot(t *testing.T, s stack) {
	t.Helper()
	s.compose(t, "stop", "relay")
	s.sql(t, insertEvent)
	s.waitForSQL(t, "SELECT NOT active FROM pg_replication_slots")
	s.sql(t, "SELECT pg_drop_replication_slot('outbox_relay')")
}

// repairSlot pastes the manual's commands for a lost slot.
func repairSlot(t *testing.T, s stack) {
	t.Helper()
	lines := manual(t, "repair")
	repair := s.paste(t, lines[0])
	repair.shows(t, "[y/N]")
	repair.press(t, "y\r")
	repair.succeeds(t)
	for _, line := range lines[1:] {
		s.paste(t, line).succeeds(t)
	}
	s.delivers(t)
}

func failedFirstSetup(t *testing.T, s stack) {
	s.compose(t, "down", "--volumes")
	s.compose(t, "up", "--detach", "--wait", "postgres")
	s.sql(t, "CREATE TABLE outbox (of_another_program text)")
	upFails(t, s, "has no column id")
}

// upFails checks that up blames setup and starts no relay, and that the log of setup has the reason.
func upFails(t *testing.T, s stack, reason string) {
	t.Helper()
	up := s.paste(t, "docker compose up --detach")
	up.shows(t, setupFailed)
	if up.wait() == nil {
		t.Fatal("up exits with 0")
	}
	if s.compose(t, "ps", "--quiet", "relay") != "" {
		t.Fatal("up has started the relay")
	}
	if log := s.compose(t, "logs", "setup"); !strings.Contains(log, reason) {
		t.Fatalf("the log of setup does not say %q:\n%s", reason, log)
	}
}
