package deploy

import (
	"errors"
	"os"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/kyaml/filesys"
	strict "sigs.k8s.io/yaml"
)

// manifests are what the files hold, decoded into the API's own types: an unknown or doubled field is an error.
type manifests struct {
	deployments []appsv1.Deployment
	budgets     []policyv1.PodDisruptionBudget
	accounts    []corev1.ServiceAccount
	secrets     []corev1.Secret
	policies    []networkingv1.NetworkPolicy
	configs     []corev1.ConfigMap
	jobs        []batchv1.Job
	templates   []batchv1.CronJob
	monitors    []podMonitor
}

type podMonitor struct {
	APIVersion, Kind string
	Metadata         metav1.ObjectMeta
	Spec             struct {
		Selector            metav1.LabelSelector
		PodMetricsEndpoints []struct{ Port string }
	}
}

// readManifests renders the folder as kubectl apply -k does, with the example's Secret and the optional PodMonitor.
func readManifests(t *testing.T) (m manifests) {
	t.Helper()
	rendered, err := krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(filesys.MakeFsOnDisk(), "kubernetes")
	if err != nil {
		t.Fatal(err)
	}
	for _, resource := range rendered.Resources() {
		m.add(t, resource.GetName(), []byte(resource.MustYaml()))
	}
	for _, file := range []string{"kubernetes/example/secret.yaml", "kubernetes/parts/podmonitor.yaml"} {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		m.add(t, file, text)
	}
	return m
}

func (m *manifests) add(t *testing.T, file string, document []byte) {
	t.Helper()
	var kind struct{ APIVersion, Kind string }
	if err := strict.Unmarshal(document, &kind); err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	var err error
	switch kind.APIVersion + " " + kind.Kind {
	case "apps/v1 Deployment":
		err = decode(document, &m.deployments)
	case "policy/v1 PodDisruptionBudget":
		err = decode(document, &m.budgets)
	case "v1 ServiceAccount":
		err = decode(document, &m.accounts)
	case "v1 Secret":
		err = decode(document, &m.secrets)
	case "networking.k8s.io/v1 NetworkPolicy":
		err = decode(document, &m.policies)
	case "v1 ConfigMap":
		err = decode(document, &m.configs)
	case "batch/v1 Job":
		err = decode(document, &m.jobs)
	case "batch/v1 CronJob":
		err = decode(document, &m.templates)
	case "monitoring.coreos.com/v1 PodMonitor":
		err = decode(document, &m.monitors)
	default:
		t.Fatalf("%s: no test for %q %q", file, kind.APIVersion, kind.Kind)
	}
	if err != nil {
		t.Fatalf("%s: %s: %v", file, kind.Kind, err)
	}
}

func decode[T any](document []byte, all *[]T) error {
	var one T
	if err := strict.UnmarshalStrict(document, &one); err != nil {
		return err
	}
	*all = append(*all, one)
	return nil
}

func TestKubernetes(t *testing.T) {
	t.Parallel()
	m := readManifests(t)
	if len(m.deployments) != 1 || len(m.budgets) != 1 || len(m.accounts) != 1 || len(m.secrets) != 1 || len(m.policies) != 1 {
		t.Fatalf("%+v", m)
	}
	d, pod := m.deployments[0], m.deployments[0].Spec.Template.Spec
	c := pod.Containers[0]
	env := map[string]string{}
	for _, e := range c.Env {
		env[e.Name] = e.Value
		if e.ValueFrom != nil && m.secrets[0].StringData[e.ValueFrom.SecretKeyRef.Key] == "" {
			t.Errorf("%s: the secret of the example has no key %q", e.Name, e.ValueFrom.SecretKeyRef.Key)
		}
	}
	drain, err := time.ParseDuration(env["RELAY_DRAIN_TIMEOUT"])
	if err != nil {
		t.Fatal(err)
	}
	budget, err := metav1.LabelSelectorAsSelector(m.budgets[0].Spec.Selector)
	if err != nil {
		t.Fatal(err)
	}
	reached := m.policies[0].Spec
	guarded, err := metav1.LabelSelectorAsSelector(&reached.PodSelector)
	if err != nil {
		t.Fatal(err)
	}
	for what, holds := range map[string]bool{
		"the policy finds the pods":              guarded.Matches(labels.Set(d.Spec.Template.Labels)) && reached.PolicyTypes[0] == networkingv1.PolicyTypeIngress,
		"some may ask at the port, not all":      len(reached.Ingress) == 1 && len(reached.Ingress[0].From) == 1 && reached.Ingress[0].Ports[0].Port.String() == c.Ports[0].Name,
		"a rollout waits for readiness":          d.Spec.Strategy.RollingUpdate.MaxUnavailable.IntValue() == 0,
		"the settings reach the pods":            c.EnvFrom[0].ConfigMapRef.Name == m.configs[0].Name,
		"the annotation names the port":          ":"+d.Spec.Template.Annotations["prometheus.io/port"] == env["RELAY_LISTEN"],
		"the monitor finds the port":             reflect.DeepEqual(m.monitors[0].Spec.Selector, *d.Spec.Selector) && m.monitors[0].Spec.PodMetricsEndpoints[0].Port == c.Ports[0].Name,
		"a rollout keeps them apart":             slices.Contains(pod.TopologySpreadConstraints[0].MatchLabelKeys, appsv1.DefaultDeploymentUniqueLabelKey),
		"two relays":                             *d.Spec.Replicas == 2,
		"the selector finds the pods":            d.Spec.Selector.MatchLabels["app.kubernetes.io/name"] == d.Spec.Template.Labels["app.kubernetes.io/name"],
		"the budget finds the pods":              budget.Matches(labels.Set(d.Spec.Template.Labels)) && m.budgets[0].Spec.MaxUnavailable.IntValue() == 1,
		"no outage holds up the drain of a node": *m.budgets[0].Spec.UnhealthyPodEvictionPolicy == policyv1.AlwaysAllow,
		"an account of its own, without a token": pod.ServiceAccountName == m.accounts[0].Name && !*pod.AutomountServiceAccountToken,
		"time to drain":                          time.Duration(*pod.TerminationGracePeriodSeconds)*time.Second > drain,
		"no root":                                *pod.SecurityContext.RunAsNonRoot && *pod.SecurityContext.RunAsUser != 0,
		"seccomp":                                pod.SecurityContext.SeccompProfile.Type == corev1.SeccompProfileTypeRuntimeDefault,
		"nothing can be written":                 *c.SecurityContext.ReadOnlyRootFilesystem,
		"no more rights":                         !*c.SecurityContext.AllowPrivilegeEscalation && len(c.SecurityContext.Capabilities.Add) == 0 && c.SecurityContext.Capabilities.Drop[0] == "ALL",
		"liveness":                               c.LivenessProbe.HTTPGet.Path == "/livez" && c.LivenessProbe.HTTPGet.Port.String() == c.Ports[0].Name,
		"readiness":                              c.ReadinessProbe.HTTPGet.Path == "/readyz" && c.ReadinessProbe.HTTPGet.Port.String() == c.Ports[0].Name,
		"probes reach it":                        env["RELAY_LISTEN"] == ":9464" && c.Ports[0].ContainerPort == 9464,
		"memory has a limit":                     c.Resources.Limits.Memory().Value() >= 192<<20 && c.Resources.Requests.Memory().Value() > 0,
		"not throttled":                          c.Resources.Limits.Cpu().IsZero(),
		"the runtime's limit is the relay's":     env["GOMEMLIMIT"] == "",
		"it runs":                                c.Args[0] == "run",
		"the secret's name":                      pod.Volumes[0].Secret.SecretName == m.secrets[0].Name && *pod.Volumes[0].Secret.DefaultMode == 0o440,
	} {
		if !holds {
			t.Errorf("not so: %s", what)
		}
	}
}

func TestJobsRunLikeTheDeployment(t *testing.T) {
	t.Parallel()
	m := readManifests(t)
	d := m.deployments[0].Spec
	pods := map[string]corev1.PodTemplateSpec{m.jobs[0].Name: m.jobs[0].Spec.Template}
	for _, job := range m.templates {
		if job.Spec.Suspend == nil || !*job.Spec.Suspend {
			t.Errorf("%s would run on its schedule", job.Name)
		}
		pods[job.Name] = job.Spec.JobTemplate.Spec.Template
	}
	for name, args := range map[string]string{"relay-setup": "setup", "relay-repair-plan": "repair --dry-run", "relay-repair": "repair --yes"} {
		want := d.Template.Spec.DeepCopy()
		want.RestartPolicy, want.TerminationGracePeriodSeconds, want.TopologySpreadConstraints = corev1.RestartPolicyNever, nil, nil
		c := &want.Containers[0]
		c.Args, c.Ports, c.LivenessProbe, c.ReadinessProbe = strings.Fields(args), nil, nil, nil
		if got := pods[name].Spec; !reflect.DeepEqual(&got, want) {
			t.Errorf("%s:\n got %v\nwant %v", name, &got, want)
		}
		if labels.SelectorFromSet(d.Selector.MatchLabels).Matches(labels.Set(pods[name].Labels)) {
			t.Errorf("%s counts as a relay", name)
		}
	}
}

func TestSetupJobRunsOnceForEachDeployment(t *testing.T) {
	t.Parallel()
	const hook, wave = "argocd.argoproj.io/hook", "argocd.argoproj.io/sync-wave"
	m := readManifests(t)
	job := m.jobs[0]
	// At 0 the Job can be gone before anybody has read its log, or Argo CD its result.
	if ttl := job.Spec.TTLSecondsAfterFinished; ttl == nil || *ttl < 30 {
		t.Error("the Job must be deleted, 30 s or more after it ends: kubectl apply reruns only a Job that is gone")
	}
	if phase := job.Annotations[hook]; phase != "Sync" {
		t.Errorf("hook %q, want Sync: Argo CD recreates a deleted Job that is no hook, and only Sync runs beside the other resources", phase)
	}
	if policy := job.Annotations[hook+"-delete-policy"]; policy != "BeforeHookCreation" {
		t.Errorf("delete policy %q, want BeforeHookCreation: a sync must replace a Job that still exists", policy)
	}
	if job.Annotations[wave] != m.deployments[0].Annotations[wave] {
		t.Error("the waves differ: a later Job would wait for relays that need it, and an earlier one that fails would block their rollout")
	}
}

func TestPrometheusRuleHasTheRules(t *testing.T) {
	t.Parallel()
	expectPrintedRules(t, "", "relay.rules.yml")
	expectPrintedRules(t, "inbox", "inbox.rules.yml")
	expectPrintedRules(t, "watch", "watch.rules.yml")
}

func expectPrintedRules(t *testing.T, argument, file string) {
	t.Helper()
	printed, err := exec.CommandContext(t.Context(), "sh", "-c", "sh prometheus/prometheusrule.sh "+argument).Output()
	if err != nil {
		t.Fatal(err)
	}
	rules, err := os.ReadFile("prometheus/" + file)
	if err != nil {
		t.Fatal(err)
	}
	var got, want map[string]any
	if err := errors.Join(strict.Unmarshal(printed, &got), strict.Unmarshal(rules, &want)); err != nil {
		t.Fatal(err)
	}
	if got["kind"] != "PrometheusRule" || !reflect.DeepEqual(got["spec"], want) {
		t.Errorf("printed:\n%s", printed)
	}
}
