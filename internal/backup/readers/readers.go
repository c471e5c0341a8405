// Package readers restarts the pods that still run after their data was replaced. Those pods mount the data
// read-only, so they did not have to stop for the swap. Their open files, and their mounts of subdirectories,
// still show the former data.
package readers

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// Config says how pods are found and restarted. All fields are required.
type Config struct {
	Client kubernetes.Interface
	// Affects reports whether the data in a subPath of a claim, or of a path of the host, was replaced.
	Affects func(volume, subPath string) bool
	// Excludes reports whether the caller keeps all pods of a claim from starting. The restart of such a pod would never
	// end, and its phase may be Running all the same, as after a reboot.
	Excludes func(claim string) bool
	// RestartPod restarts the containers of a pod.
	RestartPod func(ctx context.Context, namespace, name string) error
	Step       func(text string)
}

// Restart restarts the pods whose mounts show replaced data.
func Restart(ctx context.Context, cfg Config) error {
	pods, err := cfg.Client.CoreV1().Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list the pods: %w", err)
	}
	var errs []error
	for i := range pods.Items {
		pod := &pods.Items[i]
		if !cfg.reads(pod) {
			continue
		}
		cfg.Step(fmt.Sprintf("restarting pod %s/%s, which reads the replaced data", pod.Namespace, pod.Name))
		if err := cfg.RestartPod(ctx, pod.Namespace, pod.Name); err != nil {
			errs = append(errs, fmt.Errorf("restart pod %s/%s: %w", pod.Namespace, pod.Name, err))
		}
	}
	return errors.Join(errs...)
}

func (cfg Config) reads(pod *corev1.Pod) bool {
	if pod.DeletionTimestamp != nil || pod.Status.Phase != corev1.PodRunning {
		return false
	}
	mounts := control.MountsOf(pod.Namespace, &pod.Spec)
	isExcluded := slices.ContainsFunc(mounts, func(m control.Mount) bool { return cfg.Excludes(m.Volume) })
	return !isExcluded && slices.ContainsFunc(mounts, func(m control.Mount) bool { return cfg.Affects(m.Volume, m.SubPath) })
}
