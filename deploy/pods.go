package deploy

import (
	"fmt"
	"maps"
	"os"
	"path"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/api/resource"
	"sigs.k8s.io/kustomize/kyaml/filesys"
	"sigs.k8s.io/yaml"
)

// Pod is what a kubelet gives to the one container of a workload.
type Pod struct {
	Args     []string
	Env      map[string]string
	Files    map[string]string // the contents of the mounted Secret, by path
	FileMode os.FileMode
}

// Pods renders a folder as kubectl apply -k does, beside the Secret in a file. It returns the pod of each Deployment, Job
// and CronJob by name.
func Pods(folder, secretFile string) (map[string]Pod, error) {
	n := namespace{configs: map[string]map[string]string{}, specs: map[string]corev1.PodSpec{}}
	text, err := os.ReadFile(secretFile)
	if err != nil {
		return nil, err
	}
	if err := yaml.UnmarshalStrict(text, &n.secret); err != nil {
		return nil, fmt.Errorf("%s: %w", secretFile, err)
	}
	rendered, err := krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(filesys.MakeFsOnDisk(), folder)
	if err != nil {
		return nil, err
	}
	for _, r := range rendered.Resources() {
		if err := n.apply(r); err != nil {
			return nil, fmt.Errorf("%s: %w", r.GetName(), err)
		}
	}
	pods := map[string]Pod{}
	for name, spec := range n.specs {
		pods[name], err = n.start(spec)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	return pods, nil
}

// namespace has the resources that decide how a container starts.
type namespace struct {
	secret  corev1.Secret
	configs map[string]map[string]string // the data of each ConfigMap
	specs   map[string]corev1.PodSpec
}

func (n *namespace) apply(r *resource.Resource) error {
	document := []byte(r.MustYaml())
	var err error
	switch r.GetKind() {
	case "ConfigMap":
		n.configs[r.GetName()] = r.GetDataMap()
	case "Deployment":
		var deployment appsv1.Deployment
		err = yaml.UnmarshalStrict(document, &deployment)
		n.specs[r.GetName()] = deployment.Spec.Template.Spec
	case "Job":
		var job batchv1.Job
		err = yaml.UnmarshalStrict(document, &job)
		n.specs[r.GetName()] = job.Spec.Template.Spec
	case "CronJob":
		var template batchv1.CronJob
		err = yaml.UnmarshalStrict(document, &template)
		n.specs[r.GetName()] = template.Spec.JobTemplate.Spec.Template.Spec
	}
	return err
}

func (n *namespace) start(spec corev1.PodSpec) (Pod, error) {
	container := spec.Containers[0]
	env, err := n.environment(container)
	if err != nil {
		return Pod{}, err
	}
	pod := Pod{Args: container.Args, Env: env, Files: map[string]string{}}
	for _, mount := range container.VolumeMounts {
		source := secretVolume(spec, mount.Name)
		if source == nil {
			continue
		}
		if source.SecretName != n.secret.Name {
			return Pod{}, fmt.Errorf("no Secret %s", source.SecretName)
		}
		pod.FileMode = os.FileMode(*source.DefaultMode)
		for key, content := range n.secret.StringData {
			pod.Files[path.Join(mount.MountPath, key)] = content
		}
	}
	return pod, nil
}

// environment resolves a container's variables. Those of env override those of envFrom.
func (n *namespace) environment(container corev1.Container) (map[string]string, error) {
	env := map[string]string{}
	for _, from := range container.EnvFrom {
		source := from.ConfigMapRef
		data, exists := n.configs[source.Name]
		optional := source.Optional != nil && *source.Optional
		if !exists && !optional {
			return nil, fmt.Errorf("no ConfigMap %s", source.Name)
		}
		maps.Copy(env, data)
	}
	for _, variable := range container.Env {
		if variable.ValueFrom == nil {
			env[variable.Name] = variable.Value
			continue
		}
		source := variable.ValueFrom.SecretKeyRef
		value, exists := n.secret.StringData[source.Key]
		if source.Name != n.secret.Name || !exists {
			return nil, fmt.Errorf("no Secret %s with the key %s", source.Name, source.Key)
		}
		env[variable.Name] = value
	}
	return env, nil
}

// secretVolume returns nil if the volume of that name is of another kind.
func secretVolume(spec corev1.PodSpec, name string) *corev1.SecretVolumeSource {
	for _, volume := range spec.Volumes {
		if volume.Name == name {
			return volume.Secret
		}
	}
	return nil
}
