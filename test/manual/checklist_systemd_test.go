package manual

import (
	"maps"
	"path/filepath"
	"strings"

	"github.com/relay/relay/test/harness"
)

// moveToSystemd writes the files of docs/deploying.md, and runs what systemd would run for each unit.
func (m *team) moveToSystemd() {
	m.t.Helper()
	host := m.t.TempDir()
	m.place(host, "/etc/relay/ca.crt", m.authorities(), 0o644)
	for _, name := range []string{"pgpass", "nats-password"} {
		m.place(host, "/etc/relay/"+name, m.contentOf(filepath.Join(m.names["SECRETS"], name)), 0o600)
	}
	m.place(host, "/etc/relay/relay.env", m.deployingBlock("DATABASE_URL="), 0o600)
	m.place(host, "/etc/relay/watch-shipping.env", m.deployingBlock("RELAY_INBOX_URL="), 0o600)
	relay := m.contentOf("../../deploy/systemd/relay.service") + m.deployingBlock("LoadCredential=")
	watcher := strings.ReplaceAll(m.contentOf("../../deploy/systemd/relay-watch@.service"), "%i", "shipping")

	m.stopRelays()
	m.deployRelays(m.loadUnit(host, "relay.service", relay))
	m.deployWatcher(m.loadUnit(host, "relay-watch@shipping.service", watcher))

	shell := m.loadUnit(host, "run.service", transientUnit(m.deployingBlock("systemd-run ")))
	shell.args = []string{"doctor", "--production"}
	harness.Says(m.t, "doctor in the unit's shell", m.completeWorkload(shell), " ok: the relay can run\n")
}

// loadUnit reads a unit with its drop-ins, and copies its credentials. As in systemd, an environment file overrides Environment.
func (m *team) loadUnit(host, name, unit string) workload {
	m.t.Helper()
	w := workload{env: map[string]string{}}
	fromFiles := map[string]string{}
	for line := range strings.SplitSeq(unit, "\n") {
		directive, value, _ := strings.Cut(line, "=")
		switch directive {
		case "ExecStart":
			w.args = strings.Fields(value)[1:]
		case "Environment":
			maps.Copy(w.env, unitVariables(value))
		case "EnvironmentFile":
			maps.Copy(fromFiles, unitVariables(m.contentOf(filepath.Join(host, value))))
		case "LoadCredential":
			id, original, _ := strings.Cut(value, ":")
			m.place(host, filepath.Join("/run/credentials", name, id), m.contentOf(filepath.Join(host, original)), 0o440)
		}
	}
	maps.Copy(w.env, fromFiles)
	return w.below(host)
}

// unitVariables reads one assignment from each line, and expands nothing.
func unitVariables(lines string) map[string]string {
	variables := map[string]string{}
	for line := range strings.SplitSeq(lines, "\n") {
		name, value, _ := strings.Cut(line, "=")
		variables[name] = strings.Trim(value, "'")
	}
	return variables
}

// transientUnit returns the directives that a command of systemd-run gives to its unit.
func transientUnit(command string) string {
	return strings.NewReplacer(" --property=", "\n", " --setenv=", "\nEnvironment=").Replace(command)
}
