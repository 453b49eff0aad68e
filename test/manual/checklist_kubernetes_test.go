package manual

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/relay/relay/test/harness"
)

// moveToKubernetes edits the manifests as docs/deploying.md says, and runs each of their pods.
func (m *team) moveToKubernetes() {
	m.t.Helper()
	m.must(os.CopyFS(filepath.Join(m.dir, "kubernetes"), os.DirFS("../../deploy/kubernetes")))
	m.enableLines("kubernetes/kustomization.yaml", m.deployingBlock("- NATS_USER=relay"))
	m.replaceStringData("kubernetes/example/secret.yaml", m.deployingBlock("database-url:"))
	m.enableLines("kubernetes/watch/kustomization.yaml", m.deployingBlock("- NATS_USER=watcher"))
	m.replaceStringData("kubernetes/example/watch-secret.yaml", m.deployingBlock("inbox-url:"))
	pods := m.renderPods("kubernetes", "kubernetes/example/secret.yaml")
	watchers := m.renderPods("kubernetes/watch", "kubernetes/example/watch-secret.yaml")
	if len(pods) != 4 || len(watchers) != 1 {
		m.t.Fatalf("the manifests have other pods than this test runs: %v, %v", pods, watchers)
	}

	m.stopRelays()
	m.completeWorkload(pods["relay-setup"])

	m.dropSlot()
	m.emit()
	harness.Says(m.t, "the plan", m.completeWorkload(pods["relay-repair-plan"]), m.names["RELAY_SLOT"])
	m.completeWorkload(pods["relay-repair"])
	m.awaitHandled()

	m.deployRelays(pods["relay"])
	m.deployWatcher(watchers["relay-watch-shipping"])
}

// enableLines gives a file some lines. It must have each of them already, perhaps as a comment or with another value.
func (m *team) enableLines(file, lines string) {
	m.t.Helper()
	text := m.readFile(file)
	for line := range strings.SplitSeq(lines, "\n") {
		setting, _, _ := strings.Cut(strings.TrimSpace(line), "=")
		offered := regexp.MustCompile(`(?m)^ *(# )?` + regexp.QuoteMeta(setting) + `(=.*)?$`)
		if !offered.MatchString(text) {
			m.t.Fatalf("%s has no line like %q", file, line)
		}
		text = offered.ReplaceAllLiteralString(text, line)
	}
	m.writeFile(file, text)
}

func (m *team) replaceStringData(file, stringData string) {
	m.t.Helper()
	head, _, _ := strings.Cut(m.readFile(file), "stringData:")
	certificates := strings.ReplaceAll(m.authorities(), "\n", "\n    ")
	m.writeFile(file, head+strings.Replace(stringData, "CERTIFICATES", certificates, 1))
}

// renderPods asks the module deploy, which has kustomize, for the pods of a folder, and mounts the Secret for each.
func (m *team) renderPods(folder, secret string) map[string]workload {
	m.t.Helper()
	render := exec.CommandContext(m.t.Context(), "go", "-C", "../../deploy", "run", "pods_print.go",
		filepath.Join(m.dir, folder), filepath.Join(m.dir, secret))
	render.Stderr = m.t.Output()
	printed, err := render.Output()
	m.must(err)
	var pods map[string]struct {
		Args       []string
		Env, Files map[string]string
		FileMode   os.FileMode
	}
	m.must(json.Unmarshal(printed, &pods))

	workloads := map[string]workload{}
	for name, pod := range pods {
		root := m.t.TempDir()
		for path, content := range pod.Files {
			m.place(root, path, content, pod.FileMode)
		}
		workloads[name] = workload{args: pod.Args, env: pod.Env}.below(root)
	}
	return workloads
}
