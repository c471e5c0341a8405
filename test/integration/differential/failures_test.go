//go:build full

package differential

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

var (
	// stateSeries describe the present state of the pods.
	stateSeries = re(`^kubelet_((desired|active|working|mirror|running)_pods|running_containers)$`)
	// attemptSeries count what the kubelet has attempted, and what has failed.
	attemptSeries = re(`^prober_probe_total$|^kubelet_(started_\w+|\w+_errors_total|image_manager_\w+|(image_pull|run_podsandbox)_duration_seconds_count)$`)
	// differentSeries differ for reasons that docs/reference/metrics.md gives.
	differentSeries = re(`operation_type="exec_sync"|container_state="(created|unknown)"`)
	// racySeries rise on either kubelet if it removes a dead container between listing it and asking for its status.
	racySeries = re(`_errors_total\{operation_type="container_status"`)
)

// A failure is a pod that does not work.
type failure struct {
	pod *v1.Pod
	// reason is what the status of its first container says once it has failed.
	reason string
}

// TestFailureSeriesMatchUpstream compares the values of the series on which operators alert.
func TestFailureSeriesMatchUpstream(t *testing.T) {
	testenv.Need(t, upstreamKubelet, "unshare")
	ours := joined.Start(t, joined.Config{Name: "node-h"})
	theirs := joined.Start(t, joined.Config{Name: "node-u", Beside: ours})
	startUpstream(t, theirs)
	registry := httptest.NewServer(http.NotFoundHandler())
	defer registry.Close()

	t.Run("final failures", func(t *testing.T) {
		nodes := [2]*joined.Node{ours.In(t), theirs.In(t)}
		// Upstream updates its count of running containers only while there is one.
		bystander := failure{joined.Pod("bystander"), "Running"}
		runFailures(nodes, append(exits("final", v1.RestartPolicyNever), bystander))
		awaitSameSeries(nodes, nil)
	})
	t.Run("repeated failures", func(t *testing.T) {
		nodes := [2]*joined.Node{ours.In(t), theirs.In(t)}
		runFailures(nodes, slices.Concat(exits("repeated", v1.RestartPolicyAlways), waits(registry.Listener.Addr().String())))
		// Each kubelet retries on its own schedule.
		awaitSameSeries(nodes, re(`^prober_|_containers(_errors)?_total|_operations_|_image_manager_`))
	})
	t.Run("missing series are documented", func(t *testing.T) { checkMissingSeries(t, ours, theirs) })
}

func failingProbe() *v1.Probe {
	return &v1.Probe{
		ProbeHandler:  v1.ProbeHandler{Exec: &v1.ExecAction{Command: []string{"/demo", "exit", "1"}}},
		PeriodSeconds: 3, TimeoutSeconds: 60, FailureThreshold: 1,
	}
}

// exits returns pods whose container exits or is killed.
func exits(prefix string, policy v1.RestartPolicy) []failure {
	crash := joined.Pod(prefix+"-crash", "exit", "1")

	oom := joined.Pod(prefix+"-oom", "burn", "memory", "128Mi")
	oom.Spec.Containers[0].Resources.Limits = v1.ResourceList{v1.ResourceMemory: resource.MustParse("32Mi")}

	start := joined.Pod(prefix + "-start")
	start.Spec.Containers[0].Command = []string{"/missing"}

	liveness := joined.Pod(prefix + "-liveness")
	liveness.Spec.Containers[0].LivenessProbe = failingProbe()

	// The runtime may miss an OOM kill, and a stopped container may exit in time or not.
	failures := []failure{{crash, "Error"}, {oom, "OOMKilled|Error"}, {start, "StartError"}, {liveness, "Completed|Error"}}
	for _, f := range failures {
		f.pod.Spec.RestartPolicy = policy
	}
	return failures
}

// waits returns pods that never become ready. registry is the address of a registry without images.
func waits(registry string) []failure {
	pull := joined.Pod("pull")
	pull.Spec.Containers[0].Image = registry + "/missing:1"

	config := joined.Pod("config")
	config.Spec.Containers[0].EnvFrom = []v1.EnvFromSource{{SecretRef: &v1.SecretEnvSource{LocalObjectReference: v1.LocalObjectReference{Name: "missing"}}}}

	readiness := joined.Pod("readiness")
	readiness.Spec.Containers[0].ReadinessProbe = failingProbe()

	return []failure{{pull, "ImagePullBackOff"}, {config, "CreateContainerConfigError"}, {readiness, "Running"}}
}

// runFailures creates the pods on both nodes, and waits until each has failed.
func runFailures(nodes [2]*joined.Node, failures []failure) {
	for _, n := range nodes {
		for _, f := range failures {
			pod := f.pod.DeepCopy()
			pod.Name += "-" + n.Name
			pod.Spec.NodeName, pod.Spec.AutomountServiceAccountToken = n.Name, new(false)
			n.Create(pod)
		}
	}
	for _, n := range nodes {
		for _, f := range failures {
			n.AwaitPod(f.pod.Name+"-"+n.Name, "has the reason "+f.reason, func(pod *v1.Pod) error {
				if got := reasonOf(pod); !slices.Contains(strings.Split(f.reason, "|"), got) {
					return fmt.Errorf("the reason is %q", got)
				}
				return nil
			})
		}
	}
}

// reasonOf returns why the pod's container has last exited, or else its state. An exit counts once the
// kubelet has acted on it.
func reasonOf(pod *v1.Pod) string {
	if len(pod.Status.ContainerStatuses) == 0 {
		return ""
	}
	switch c := pod.Status.ContainerStatuses[0]; {
	case c.RestartCount > 0 && c.LastTerminationState.Terminated != nil:
		return c.LastTerminationState.Terminated.Reason
	case c.State.Terminated != nil && pod.Status.Phase != v1.PodRunning:
		return c.State.Terminated.Reason
	case c.State.Waiting != nil:
		return c.State.Waiting.Reason
	case c.State.Running != nil:
		return "Running"
	default:
		return ""
	}
}

// awaitSameSeries waits until both kubelets serve the same values. The series that unbounded matches
// need only be above zero on both.
func awaitSameSeries(nodes [2]*joined.Node, unbounded *regexp.Regexp) {
	nodes[0].Eventually("the kubelets agree", func(ctx context.Context) (bool, error) {
		time.Sleep(time.Second) // a comparison is expensive
		got, errOurs := failureSeries(ctx, nodes[0], unbounded)
		want, errTheirs := failureSeries(ctx, nodes[1], unbounded)
		if err := errors.Join(errOurs, errTheirs); err != nil {
			return false, err
		}
		diff := cmp.Diff(got, want)
		return diff == "" && len(got) > 0, fmt.Errorf("series (-Holdfast +upstream):\n%s", diff)
	})
}

// failureSeries returns the stateSeries and attemptSeries of a kubelet that are not zero.
func failureSeries(ctx context.Context, n *joined.Node, unbounded *regexp.Regexp) (map[string]float64, error) {
	values := map[string]float64{}
	for _, path := range []string{"metrics", "metrics/probes"} {
		samples, err := scrape(ctx, n, path)
		if err != nil {
			return nil, fmt.Errorf("scrape %s of %s: %w", path, n.Name, err)
		}
		for _, s := range samples {
			name := string(s.Metric[model.MetricNameLabel])
			if s.Value == 0 || !stateSeries.MatchString(name) && !attemptSeries.MatchString(name) {
				continue
			}
			delete(s.Metric, "pod_uid")
			key := strings.ReplaceAll(s.Metric.String(), "-"+n.Name, "")
			if differentSeries.MatchString(key) || racySeries.MatchString(key) {
				continue
			}
			values[key] = float64(s.Value)
			if unbounded != nil && unbounded.MatchString(key) {
				values[key] = 1
			}
		}
	}
	return values, nil
}

func scrape(ctx context.Context, n *joined.Node, path string) (model.Vector, error) {
	body, err := n.Admin.CoreV1().RESTClient().Get().AbsPath("/api/v1/nodes", n.Name, "proxy", path).DoRaw(ctx)
	if err != nil {
		return nil, err
	}
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	return expfmt.ExtractSamples(&expfmt.DecodeOptions{}, slices.Collect(maps.Values(families))...)
}
