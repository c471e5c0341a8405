// Package replacements checks whether the API would admit replacements of running pods. Admission
// applies only to new pods, so a stricter policy goes unnoticed until an edit, an eviction or a
// graceful shutdown of the host makes the controllers replace their pods.
//
// A check is a dry run, which stores nothing. The package starts no goroutines.
package replacements

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// admittedFor is how long a successful dry run is trusted. A dry run may call webhooks, which an idle
// node should rarely do.
const admittedFor = 15 * time.Minute

// controllers maps the kinds of workload that run indefinitely to the service accounts that create
// their pods. Policies may depend on the user.
var controllers = map[string]string{
	"Deployment":            "replicaset-controller",
	"ReplicaSet":            "replicaset-controller",
	"ReplicationController": "replication-controller",
	"StatefulSet":           "statefulset-controller",
	"DaemonSet":             "daemon-set-controller",
}

// A DryRun sends the creation of a pod through admission, as the named controller.
type DryRun func(ctx context.Context, controller string, pod *v1.Pod) (*v1.Pod, error)

// A Checker remembers the results of dry runs. It is safe for concurrent use.
type Checker struct {
	dryRun DryRun

	mu      sync.Mutex           // guards results, and is held during dry runs
	results map[types.UID]result // by workload
}

// A result is the outcome of the last conclusive dry run for a workload. After expires, the dry run is repeated.
type result struct {
	rejection string // empty if the pod was admitted
	expires   time.Time
}

// New returns a Checker.
func New(dryRun DryRun) *Checker { return &Checker{dryRun: dryRun} }

// Expire makes the next call of Problems check every workload.
func (c *Checker) Expire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for uid, r := range c.results {
		c.results[uid] = result{rejection: r.rejection}
	}
}

// Problems returns a warning about one running pod of each workload whose new pods the API rejects.
func (c *Checker) Problems(ctx context.Context, objects *workloads.Objects) []health.Problem {
	owners := objects.Owners()
	running := map[health.Object]*v1.Pod{}
	for _, pod := range objects.Pods {
		if pod.Status.Phase == v1.PodRunning && pod.DeletionTimestamp == nil {
			running[owners.OfPod(pod)] = pod
		}
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	results := map[types.UID]result{}
	var problems []health.Problem
	for _, w := range objects.Workloads() {
		pod := running[w.Object]
		controller := controllers[w.Object.Kind]
		if pod == nil || controller == "" || w.Template == nil {
			continue
		}
		r := c.results[w.Meta.UID]
		if !time.Now().Before(r.expires) {
			_, err := c.dryRun(ctx, controller, replacement(w.Template, pod))
			r = r.next(err)
		}
		results[w.Meta.UID] = r
		if r.rejection != "" {
			problems = append(problems, health.Problem{
				Code:     health.WouldNotRestart,
				Severity: health.Warning,
				Object:   health.Pod(pod.Namespace, pod.Name),
				Message:  "the pod runs, but the API would reject its replacement: " + r.rejection,
				Hint:     "adapt the workload, or change the policy that rejects it",
			})
		}
	}
	c.results = results
	return problems
}

// next returns the result that follows r, given the error of a dry run. A rejection expires at once,
// so that its warning ends soon after a correction.
func (r result) next(err error) result {
	// A full quota is no obstacle, because the old pod has released its share by then.
	if err == nil || isQuotaFull(err) {
		return result{expires: time.Now().Add(admittedFor)}
	}
	if apierrors.IsForbidden(err) || apierrors.IsInvalid(err) || apierrors.IsBadRequest(err) {
		return result{rejection: err.Error()}
	}
	return r // the API or a webhook did not respond
}

func isQuotaFull(err error) bool {
	return strings.Contains(err.Error(), "exceeded quota") || strings.Contains(err.Error(), "status unknown for quota")
}

// replacement returns the pod that a controller would create in place of a running pod. Its name is
// fixed, so that a rejection reads the same each time.
func replacement(template *v1.PodTemplateSpec, running *v1.Pod) *v1.Pod {
	pod := &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace:       running.Namespace,
			Name:            running.Name + "-new",
			Labels:          running.Labels, // These include the labels that the controller adds.
			Annotations:     template.Annotations,
			OwnerReferences: running.OwnerReferences,
		},
		Spec: *template.Spec.DeepCopy(),
	}
	// A StatefulSet adds a volume for each of its claim templates.
	for _, v := range running.Spec.Volumes {
		inTemplate := slices.ContainsFunc(pod.Spec.Volumes, func(own v1.Volume) bool { return own.Name == v.Name })
		if v.PersistentVolumeClaim != nil && !inTemplate {
			pod.Spec.Volumes = append(pod.Spec.Volumes, v)
		}
	}
	return pod
}
