package deploy

import (
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/kyaml/filesys"
)

// watchManifests renders a copy of the watcher's folder for an inbox, with its Secret and the optional PodMonitor.
func watchManifests(t *testing.T, inbox string) (m manifests) {
	t.Helper()
	edit := strings.NewReplacer("shipping", inbox, "# - podmonitor", "- podmonitor")
	edited := func(file string) []byte {
		text, err := os.ReadFile(filepath.Join("kubernetes", file))
		if err != nil {
			t.Fatal(err)
		}
		return []byte(edit.Replace(string(text)))
	}
	folder := filesys.MakeFsInMemory()
	for _, file := range []string{"kustomization.yaml", "watch.yaml", "podmonitor.yaml"} {
		if err := folder.WriteFile(file, edited("watch/"+file)); err != nil {
			t.Fatal(err)
		}
	}
	rendered, err := krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(folder, ".")
	if err != nil {
		t.Fatal(err)
	}
	for _, resource := range rendered.Resources() {
		m.add(t, resource.GetName(), []byte(resource.MustYaml()))
	}
	m.add(t, "the secret", edited("example/watch-secret.yaml"))
	return m
}

func TestWatcherOnKubernetes(t *testing.T) {
	t.Parallel()
	m := watchManifests(t, "billing")
	relays := readManifests(t).deployments[0]
	other := watchManifests(t, "mail").deployments[0]
	d := m.deployments[0]
	selector := d.Spec.Selector.MatchLabels
	pod := d.Spec.Template
	c := pod.Spec.Containers[0]
	secret := m.secrets[0]
	env := map[string]string{}
	for _, e := range c.Env {
		env[e.Name] = e.Value
		if from := e.ValueFrom; from != nil && (from.SecretKeyRef.Name != secret.Name || secret.StringData[from.SecretKeyRef.Key] == "") {
			t.Errorf("%s is not in the example's secret", e.Name)
		}
	}
	selects := func(selector, pod labels.Set) bool { return selector.AsSelector().Matches(pod) }
	for what, holds := range map[string]bool{
		"it watches":                    slices.Equal(c.Args, []string{"inbox", "watch"}),
		"it has the relays' image":      c.Image == relays.Spec.Template.Spec.Containers[0].Image,
		"its settings are its own":      c.EnvFrom[0].ConfigMapRef.Name != other.Spec.Template.Spec.Containers[0].EnvFrom[0].ConfigMapRef.Name,
		"the selector finds the pod":    selects(selector, pod.Labels),
		"it is no relay":                !selects(relays.Spec.Selector.MatchLabels, pod.Labels) && c.Name != "relay",
		"two watchers stay apart":       !selects(selector, other.Spec.Template.Labels) && d.Name != other.Name,
		"the policy finds the pod":      maps.Equal(m.policies[0].Spec.PodSelector.MatchLabels, selector),
		"the monitor finds the pod":     maps.Equal(m.monitors[0].Spec.Selector.MatchLabels, selector),
		"it has its own environment":    c.EnvFrom[0].ConfigMapRef.Name == m.configs[0].Name && pod.Spec.Volumes[0].Secret.SecretName == secret.Name,
		"the annotation names the port": ":"+pod.Annotations["prometheus.io/port"] == env["RELAY_INBOX_WATCH_LISTEN"],
		"the probe reaches it":          c.Ports[0].ContainerPort == 9474 && c.LivenessProbe.HTTPGet.Path == "/livez",
		"the pod is confined":           reflect.DeepEqual(pod.Spec.SecurityContext, relays.Spec.Template.Spec.SecurityContext),
		"the container is confined":     reflect.DeepEqual(c.SecurityContext, relays.Spec.Template.Spec.Containers[0].SecurityContext),
	} {
		if !holds {
			t.Errorf("not so: %s", what)
		}
	}
}
