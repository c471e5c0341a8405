package nextstart

import (
	"context"
	"errors"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// missingVariables checks the variables in the subPathExpr of a pod's mounts.
func (n Node) missingVariables(ctx context.Context, pod *v1.Pod) []Obstacle {
	var obstacles []Obstacle
	for _, cause := range n.emptyVariables(ctx, pod) {
		obstacles = append(obstacles, Obstacle{Cause: cause, Remedy: "give the variable a value; if the pod already has data in the parent directory, move that data too"})
	}
	return obstacles
}

// emptyVariables describes the empty variables in the subPathExpr of a pod's mounts.
func (n Node) emptyVariables(ctx context.Context, pod *v1.Pod) []string {
	var causes []string
	for _, c := range criconfig.Containers(pod) {
		if ctx.Err() != nil {
			break
		}
		if !slices.ContainsFunc(c.VolumeMounts, func(m v1.VolumeMount) bool { return m.SubPathExpr != "" }) {
			continue
		}
		env, err := n.env(pod, c)
		if err != nil {
			continue // unknown, or reported as a missing object
		}
		variables := criconfig.IndexEnv(env)
		for i := range c.VolumeMounts {
			if cause := criconfig.EmptyVariable(&c.VolumeMounts[i], variables); cause != "" {
				causes = append(causes, cause)
			}
		}
	}
	return causes
}

// env returns a container's environment, exactly enough to tell which variables are empty.
func (n Node) env(pod *v1.Pod, c *v1.Container) ([]criconfig.Var, error) {
	node := criconfig.Node{IPs: []string{pod.Status.HostIP}}
	return node.Env(pod, c, criconfig.EnvSources{
		PodIPs:    []string{pod.Status.PodIP},
		ConfigMap: getter[*v1.ConfigMap](n, podvolumes.RefConfigMap, pod.Namespace),
		Secret:    getter[*v1.Secret](n, podvolumes.RefSecret, pod.Namespace),
		File:      func(_, _ string) ([]byte, error) { return nil, errors.ErrUnsupported },
	})
}

// getter returns a function that reads the objects of one kind in a namespace.
func getter[T any](n Node, kind podvolumes.RefKind, namespace string) func(name string) (T, error) {
	return func(name string) (T, error) {
		object, err := n.Object(podvolumes.Ref{Kind: kind, Namespace: namespace, Name: name})
		typed, ok := object.(T)
		if err == nil && !ok {
			err = errors.ErrUnsupported
		}
		return typed, err
	}
}
