// Package podlife measures the cost of the pod lifecycle from outside a node: how soon the API
// reports pods as running and as deleted, and what the agent process uses meanwhile. It works with
// any kubelet. The caller of Measure starts the node, which must have no pods.
//
// Its benchmark measures a Holdfast node joined to a real control plane, and then the upstream
// kubelet in its place.
package podlife

import (
	"context"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/bench/procfs"
)

const (
	// waitTimeout bounds every wait; it is far above anything measured.
	waitTimeout = 3 * time.Minute
	// warmUp is the number of initial pods that are not counted.
	warmUp = 2
	label  = "podlife"
	// Crowd is the number of pods in a burst.
	Crowd = 20
	// Half is half the number of pods on a full node.
	Half = 50
)

// Node is the node that is measured.
type Node struct {
	// Name is set as the pods' node name, which bypasses the scheduler. If empty, the cluster binds
	// the pods.
	Name string
	// Image is the pods' image, which must be present. It is run with the argument "serve" and must
	// exit on the first signal.
	Image string
	// Client is an administrator's client.
	Client kubernetes.Interface
	// Agent and Runtime are the process IDs of the agent and of the container runtime daemon.
	Agent, Runtime int
	// Single is how many pods to start one at a time, Bursts how many bursts. Default: 20, 3.
	Single, Bursts int
	// Requests returns how many requests the node has sent to the API server. It is nil if unknown.
	Requests func() int
	// Pods is the agent's pods directory on this host. If empty, ConfigMap propagation is not
	// measured.
	Pods string
	// Say receives progress messages. It is optional.
	Say func(format string, args ...any)

	configMap bool // whether pods mount a ConfigMap
}

// A Life holds the results of Measure.
type Life struct {
	Start, Gone Series // pods one at a time: create → Running; delete → gone
	Burst       Series // Crowd pods at once → all Running
	BurstGone   Series // Crowd pods deleted at once → all gone
	Fill        [2]time.Duration
	Empty       time.Duration // 2*Half pods deleted at once → all gone
	Update      Series        // ConfigMap changed → file changed, of each of Half pods; none if it was not measured

	SingleCost, FillCost cost         // from create to gone; from create to Running
	Full                 procfs.Usage // agent, with 2*Half pods
}

// A cost is the resource usage per pod.
type cost struct {
	Agent, Runtime time.Duration // CPU time
	Requests       float64       // to the API server
}

func (n Node) withDefaults() Node {
	if n.Say == nil {
		n.Say = func(string, ...any) {}
	}
	if n.Requests == nil {
		n.Requests = func() int { return 0 }
	}
	if n.Single == 0 {
		n.Single = 20
	}
	if n.Bursts == 0 {
		n.Bursts = 3
	}
	return n
}

// Measure runs all measurements on a node. The node has no pods afterwards.
func Measure(ctx context.Context, n Node) (l *Life, err error) {
	n = n.withDefaults()
	w, err := follow(ctx, n.Client)
	if err != nil {
		return nil, err
	}
	defer func() { w.Stop() }() // whichever watch is open by then
	l = &Life{}
	for _, step := range []func(context.Context, Node, *follower) error{l.single, l.bursts, l.fill, l.update} {
		if err := step(ctx, n, w); err != nil {
			return nil, err
		}
	}
	return l, nil
}

func (l *Life) single(ctx context.Context, n Node, w *follower) (err error) {
	var began cost
	for i := range warmUp + n.Single {
		if i == warmUp {
			if began, err = n.used(); err != nil {
				return err
			}
		}
		n.Say("pod %d of %d", i+1, warmUp+n.Single)
		names := []string{fmt.Sprintf("single-%d", i)}
		start, err := n.start(ctx, w, names)
		if err != nil {
			return err
		}
		gone, err := n.remove(ctx, w, names)
		if err != nil {
			return err
		}
		if i >= warmUp {
			l.Start, l.Gone = append(l.Start, start), append(l.Gone, gone)
		}
	}
	l.SingleCost, err = n.since(began, n.Single)
	return err
}

func (l *Life) bursts(ctx context.Context, n Node, w *follower) error {
	for i := range n.Bursts {
		n.Say("burst %d of %d", i+1, n.Bursts)
		names := crowd(fmt.Sprintf("burst-%d", i), Crowd)
		start, err := n.start(ctx, w, names)
		if err != nil {
			return err
		}
		gone, err := n.remove(ctx, w, names)
		if err != nil {
			return err
		}
		l.Burst, l.BurstGone = append(l.Burst, start), append(l.BurstGone, gone)
	}
	return nil
}

func (l *Life) fill(ctx context.Context, n Node, w *follower) error {
	began, err := n.used()
	if err != nil {
		return err
	}
	var all []string
	for i := range l.Fill {
		n.Say("%d pods", (i+1)*Half)
		names := crowd(fmt.Sprintf("fill-%d", i), Half)
		if l.Fill[i], err = n.start(ctx, w, names); err != nil {
			return err
		}
		all = append(all, names...)
	}
	if l.FillCost, err = n.since(began, len(all)); err != nil {
		return err
	}
	if l.Full, err = procfs.ReadUsage(n.Agent); err != nil {
		return err
	}
	n.Say("no pods")
	l.Empty, err = n.remove(ctx, w, all)
	return err
}

func crowd(prefix string, size int) []string {
	var names []string
	for i := range size {
		names = append(names, fmt.Sprintf("%s-%d", prefix, i))
	}
	return names
}

// used returns the processes' cumulative usage.
func (n Node) used() (c cost, err error) {
	agent, err := procfs.ReadUsage(n.Agent)
	if err != nil {
		return c, err
	}
	runtime, err := procfs.ReadUsage(n.Runtime)
	return cost{agent.CPU, runtime.CPU, float64(n.Requests())}, err
}

func (n Node) since(began cost, pods int) (cost, error) {
	now, err := n.used()
	return cost{
		(now.Agent - began.Agent) / time.Duration(pods), (now.Runtime - began.Runtime) / time.Duration(pods),
		(now.Requests - began.Requests) / float64(pods),
	}, err
}

// start creates pods and returns the time from the first request until the API reports all as
// running.
func (n Node) start(ctx context.Context, w *follower, names []string) (time.Duration, error) {
	began, err := n.create(ctx, names)
	if err != nil {
		return 0, err
	}
	ended, err := w.await(ctx, names, "Running")
	return ended.Sub(began), err
}

// create creates pods and returns when the first request was sent.
func (n Node) create(ctx context.Context, names []string) (began time.Time, err error) {
	began = time.Now()
	for _, name := range names {
		if _, err := n.Client.CoreV1().Pods(metav1.NamespaceDefault).Create(ctx, n.pod(name), metav1.CreateOptions{}); err != nil {
			return began, err
		}
	}
	return began, nil
}

// remove deletes pods and returns the time from the first request until all are gone from the API.
func (n Node) remove(ctx context.Context, w *follower, names []string) (time.Duration, error) {
	began := time.Now()
	for _, name := range names {
		if err := n.Client.CoreV1().Pods(metav1.NamespaceDefault).Delete(ctx, name, metav1.DeleteOptions{}); err != nil {
			return 0, err
		}
	}
	ended, err := w.await(ctx, names, gone)
	return ended.Sub(began), err
}

func (n Node) pod(name string) *v1.Pod {
	pod := &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: metav1.NamespaceDefault, Labels: map[string]string{label: ""}},
		Spec: v1.PodSpec{
			NodeName:   n.Name,
			Containers: []v1.Container{{Name: "main", Image: n.Image, ImagePullPolicy: v1.PullIfNotPresent, Args: []string{"serve"}}},
		},
	}
	if n.configMap {
		source := &v1.ConfigMapVolumeSource{LocalObjectReference: v1.LocalObjectReference{Name: settings}}
		pod.Spec.Volumes = []v1.Volume{{Name: settings, VolumeSource: v1.VolumeSource{ConfigMap: source}}}
		pod.Spec.Containers[0].VolumeMounts = []v1.VolumeMount{{Name: settings, MountPath: "/settings"}}
	}
	return pod
}
