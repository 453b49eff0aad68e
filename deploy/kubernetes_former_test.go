package deploy

import (
	"maps"
	"os"
	"path/filepath"
	"testing"
)

// The two kustomization.yaml files of 0.12.0, without their comments. Every team has edited its copy, and so keeps it.
const (
	formerKustomization = `apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - relay.yaml
  - parts/jobs.yaml
images:
  - name: relay
    newName: ghcr.io/relay/relay
    newTag: "CHANGE-ME"
configMapGenerator:
  - name: relay
    literals:
      - RELAY_SLOT=outbox_relay
      - RELAY_YIELD_AFTER=10s
replacements:
  - path: parts/inherit.yaml
`
	formerWatchKustomization = `apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
nameSuffix: -shipping
labels:
  - pairs: {app.kubernetes.io/instance: shipping}
    includeSelectors: true
    fields: [{kind: PodMonitor, path: spec/selector/matchLabels}]
resources:
  - watch.yaml
images:
  - name: relay
    newName: ghcr.io/relay/relay
    newTag: "CHANGE-ME"
`
)

func TestFormerKustomizationKeepsItsEnvironment(t *testing.T) {
	t.Parallel()
	want := map[string]string{
		"RELAY_SLOT":          "outbox_relay",
		"RELAY_YIELD_AFTER":   "10s",
		"RELAY_LISTEN":        ":9464",
		"RELAY_LOG_FORMAT":    "json",
		"RELAY_DRAIN_TIMEOUT": "10s",
		"RELAY_WINDOW_BYTES":  "64MiB",
		"RELAY_DATABASE_URL":  "postgres://relay@postgres.example:5432/shop?sslmode=verify-full&sslrootcert=system&passfile=/etc/relay/pgpass",
		"NATS_URL":            "tls://nats.example:4222",
		"NATS_CREDS":          "/etc/relay/nats.creds",
	}
	for _, folder := range []string{"kubernetes", withKustomization(t, "kubernetes", formerKustomization)} {
		expectEnvironment(t, folder, "secret.yaml", want, "relay", "relay-setup", "relay-repair-plan", "relay-repair")
	}
}

func TestWatchersFormerKustomizationKeepsItsEnvironment(t *testing.T) {
	t.Parallel()
	want := map[string]string{
		"RELAY_INBOX_WATCH_LISTEN": ":9474",
		"RELAY_LOG_FORMAT":         "json",
		"RELAY_INBOX_URL":          "postgres://inbox_watcher@postgres.example:5432/shipping?sslmode=verify-full&sslrootcert=system&passfile=/etc/relay/pgpass",
		"NATS_URL":                 "tls://nats.example:4222",
		"NATS_CREDS":               "/etc/relay/nats.creds",
	}
	for _, folder := range []string{"kubernetes/watch", withKustomization(t, "kubernetes/watch", formerWatchKustomization)} {
		expectEnvironment(t, folder, "watch-secret.yaml", want, "relay-watch-shipping")
	}
}

// withKustomization returns a copy of a folder that has another kustomization.yaml.
func withKustomization(t *testing.T, folder, kustomization string) string {
	t.Helper()
	copied := t.TempDir()
	if err := os.CopyFS(copied, os.DirFS(folder)); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(copied, "kustomization.yaml"), []byte(kustomization), 0o600); err != nil {
		t.Fatal(err)
	}
	return copied
}

func expectEnvironment(t *testing.T, folder, exampleSecret string, want map[string]string, workloads ...string) {
	t.Helper()
	pods, err := Pods(folder, filepath.Join("kubernetes/example", exampleSecret))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range workloads {
		pod := pods[name]
		if !maps.Equal(pod.Env, want) {
			t.Errorf("%s in %s:\n got %v\nwant %v", name, folder, pod.Env, want)
		}
		if pod.Files[want["NATS_CREDS"]] == "" {
			t.Errorf("%s in %s lacks its credentials file", name, folder)
		}
	}
}
