package manual

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

// workload is what a platform starts: relay's arguments, and its whole environment.
type workload struct {
	args []string
	env  map[string]string
}

// deployingBlock returns a block of docs/deploying.md, with the team's names and passwords instead of the examples.
func (m *team) deployingBlock(words string) string {
	m.t.Helper()
	own := []string{
		"//relay@db1,db2/shop?", "//$DELIVERY_ROLE@$POSTGRES_HOSTS/$DATABASE?",
		"//inbox_watcher@db1,db2/shipping?", "//$WATCHER_ROLE@$CONSUMER_HOSTS/$CONSUMER_DATABASE?",
		"search_path%3Dpublic", "search_path%3D$CONSUMER_SCHEMA",
		":relay:", ":$DELIVERY_ROLE:",
		":inbox_watcher:", ":$WATCHER_ROLE:",
		"tls://n1:4222,tls://n2:4222,tls://n3:4222", "$NATS_SERVERS",
		"NATS_USER=relay", "NATS_USER=$DELIVERY_ROLE",
		"NATS_USER='relay'", "NATS_USER='$DELIVERY_ROLE'",
		"NATS_USER=watcher", "NATS_USER=$WATCHER_USER",
		"NATS_USER='watcher'", "NATS_USER='$WATCHER_USER'",
		"outbox_relay", "$RELAY_SLOT",
		"127.0.0.1:9464", "$LISTEN",
		"DELIVERY_PASSWORD", "first1",
		"WATCHER_PASSWORD", "second2",
		`"NATS_PASSWORD"`, `"secret"`,
		"'NATS_PASSWORD'", "'secret'",
	}
	block := reference.BlockWith(m.t, reference.ManualPage(m.t, "deploying.md"), words)
	return m.fill(strings.NewReplacer(own...).Replace(block))
}

// authorities returns the certificates of PostgreSQL's authority and of NATS's, for one file.
func (m *team) authorities() string {
	m.t.Helper()
	return m.contentOf(m.postgresCA) + m.contentOf(m.natsCA)
}

func (m *team) contentOf(path string) string {
	m.t.Helper()
	content, err := os.ReadFile(path)
	m.must(err)
	return string(content)
}

// place writes a file of a pod or a host, whose file system is the folder root.
func (m *team) place(root, path, content string, mode os.FileMode) {
	m.t.Helper()
	path = filepath.Join(root, path)
	m.must(os.MkdirAll(filepath.Dir(path), 0o700))
	m.must(os.WriteFile(path, []byte(content), mode))
}

// below makes the paths in the environment lead into the folder root.
func (w workload) below(root string) workload {
	paths := strings.NewReplacer("/etc/relay/", root+"/etc/relay/", "/run/credentials/", root+"/run/credentials/")
	moved := workload{args: w.args, env: map[string]string{}}
	for name, value := range w.env {
		moved.env[name] = paths.Replace(value)
	}
	return moved
}

// startWorkload gives relay no variable of the test's terminal but PATH. The further variables override the workload's.
func (m *team) startWorkload(w workload, further ...string) *sandbox.Process {
	m.t.Helper()
	args := append([]string{"-i"}, m.env...)
	for name, value := range w.env {
		args = append(args, name+"="+value)
	}
	args = append(args, further...)
	args = append(args, "relay")
	args = append(args, w.args...)
	process, err := sandbox.StartProcess(m.t.Context(), sandbox.ProcessConfig{Path: "env", Args: args})
	m.must(err)
	m.t.Cleanup(func() {
		_ = process.Close()
		if m.t.Failed() {
			m.t.Logf("env %s\n%s", strings.Join(args, " "), process.Tail())
		}
	})
	return process
}

// completeWorkload returns the output of a workload that must end with 0.
func (m *team) completeWorkload(w workload) string {
	m.t.Helper()
	process := m.startWorkload(w)
	code, err := process.Wait(m.t.Context())
	m.must(err)
	if code != 0 {
		m.t.Fatalf("relay %s exits with %d", strings.Join(w.args, " "), code)
	}
	return process.Tail()
}

// deployRelays starts a leader and a standby, which must deliver an event and pass step 8.
// They share this host, so each gets another address.
func (m *team) deployRelays(w workload) {
	m.t.Helper()
	leader := m.startWorkload(w, "RELAY_LISTEN="+m.names["LISTEN"])
	m.awaitLog(leader, "leading")
	standbyAddr := m.freeAddr()
	standby := m.startWorkload(w, "RELAY_LISTEN="+standbyAddr)
	m.awaitLog(standby, "standing by")
	m.relays = []*sandbox.Process{standby, leader}
	m.awaitReady(m.names["LISTEN"])
	m.awaitReady(standbyAddr)
	m.emit()
	m.awaitHandled()
	m.takeStep8()
}

func (m *team) awaitReady(addr string) {
	m.t.Helper()
	request, err := http.NewRequestWithContext(m.t.Context(), http.MethodGet, "http://"+addr+"/readyz", nil)
	m.must(err)
	request.Close = true
	sandbox.WaitFor(m.t, harness.Limit, addr+" is ready", func() (bool, error) {
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return false, err
		}
		defer response.Body.Close()
		return response.StatusCode == http.StatusOK, nil
	})
}

func (m *team) deployWatcher(w workload) {
	m.t.Helper()
	watcher := m.startWorkload(w, "RELAY_INBOX_WATCH_LISTEN="+m.freeAddr())
	m.awaitLog(watcher, "checked: no effect is lost")
	m.interrupt(watcher)
}
