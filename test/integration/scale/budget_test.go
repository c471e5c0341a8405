//go:build full

package scale

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/test/harness/apimeter"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
)

// The node has pods that each have their own claim, ConfigMap and Secret, and disks on offer. A
// rollout replaces some of the pods.
const (
	node       = "worker"
	pods       = 110
	replaced   = 20
	disks      = 10
	foreignPVs = 1500
)

// A cost is a limit on an [apimeter.Usage]. Its bytes allow for a server that does not compress
// streamed lists, as those before 1.37 do not.
type cost struct{ requests, uncached, lists, kB int }

// A budget is what a program may use. In each situation it has that situation's cost, and
// perMinute for as long as the situation lasts, so that a slow host does not fail the test.
type budget struct {
	watches   int // how many it keeps open
	perMinute cost

	start, rollout, watchesEnd, versionExpired, outage, throttled cost
}

func budgets() map[string]budget {
	// Each pod has a ConfigMap and a Secret. The kubelet also watches its Node, its pods, the
	// Services and the ConfigMap with the cluster's CA.
	const watches = 2*pods + 4
	return map[string]budget{
		"kubelet": {
			watches: watches,
			// The Lease, and a cached read of each claim at most once a minute.
			perMinute:      cost{requests: 8 + pods, kB: 200},
			start:          cost{requests: 13 * pods, uncached: 2*pods + watches + 10, lists: watches + 10, kB: 3000},
			watchesEnd:     cost{requests: watches},
			versionExpired: cost{requests: 2 * watches, lists: watches, kB: 600},
			// The node authorizer may forbid the first reads for a new pod.
			rollout:   cost{requests: 25 * replaced, uncached: 12 * replaced, lists: 6 * replaced, kB: 1500},
			throttled: cost{requests: 5 * watches, uncached: 10},
			// After a restart, the server forbids some reads until its node authorizer knows the pods.
			outage: cost{requests: 12 * (watches + pods), uncached: 3 * watches, lists: 2 * watches, kB: 1000},
		},
		"provisioner": {
			watches:   2,
			perMinute: cost{requests: 1, kB: 10},
			// The bytes of its start are those of the scans before the offers.
			start:          cost{requests: disks + 8, uncached: 6, lists: 5, kB: 3500},
			watchesEnd:     cost{requests: 2},
			versionExpired: cost{requests: 4, lists: 2, kB: 200},
			throttled:      cost{requests: 10},
			outage:         cost{requests: 34, lists: 24, kB: 200},
		},
		"node cleanup": {
			watches:        2,
			perMinute:      cost{requests: 8, kB: 15}, // the Lease
			start:          cost{requests: 8, uncached: 3, lists: 2, kB: 1800},
			watchesEnd:     cost{requests: 2},
			versionExpired: cost{requests: 4, lists: 2, kB: 1800},
			throttled:      cost{requests: 14, uncached: 8, lists: 2, kB: 1800},
			outage:         cost{requests: 40, uncached: 20, lists: 30, kB: 3500},
		},
		"metrics server": {
			watches:        3,
			perMinute:      cost{requests: 1, kB: 20},
			start:          cost{requests: 6, lists: 3, kB: 1200},
			watchesEnd:     cost{requests: 3},
			versionExpired: cost{requests: 9, lists: 3, kB: 60},
			rollout:        cost{kB: 700},
			throttled:      cost{requests: 15},
			outage:         cost{requests: 33, lists: 6, kB: 60},
		},
	}
}

// A meteredCluster has one of each program.
type meteredCluster struct {
	*cluster
	meters map[string]*apimeter.Meter // by program
}

func TestRequestBudget(t *testing.T) {
	c := meteredCluster{cluster: startCluster(t), meters: map[string]*apimeter.Meter{}}
	c.addForeignPVs(foreignPVs)
	c.addPodObjects()
	c.addPods("old", pods)
	for program := range budgets() {
		c.meters[program] = apimeter.New()
	}

	dir := t.TempDir()
	for i := range disks {
		disktest.Tmpfs(t, filepath.Join(dir, fmt.Sprint(i)))
	}
	c.startKubelet(c.meters["kubelet"], node)
	c.awaitLease(time.Time{})
	c.startProvisioner(c.meters["provisioner"], node, dir)
	c.startNodeCleanup(c.meters["node cleanup"])
	c.startMetricsServer(c.meters["metrics server"])
	c.awaitOffers(disks)
	c.awaitRunningPods()
	c.awaitStartEvents(pods)
	c.check("start", func(b budget) cost { return b.start })

	time.Sleep(2 * time.Minute)
	c.check("idle", func(budget) cost { return cost{} })

	c.endWatches(nil)
	c.check("the watches end", func(b budget) cost { return b.watchesEnd })

	c.endWatches(apimeter.Expire)
	c.check("expired resource versions", func(b budget) cost { return b.versionExpired })

	c.rollOut()
	c.awaitStartEvents(pods + replaced)
	c.check("rollout", func(b budget) cost { return b.rollout })

	c.endWatches(func() apimeter.Fault { return apimeter.Throttle(10) })
	time.Sleep(30 * time.Second)
	c.inject(nil)
	c.check("429 for 30 s", func(b budget) cost { return b.throttled })

	c.Kill(controlplane.APIServer)
	time.Sleep(time.Minute)
	c.Resume(controlplane.APIServer)
	c.awaitLease(time.Now())
	c.check("an outage of a minute", func(b budget) cost { return b.outage })
}

// check waits until every program watches again, and compares its usage with its budget.
func (c meteredCluster) check(situation string, costOf func(budget) cost) {
	c.t.Helper()
	for program, b := range budgets() {
		c.awaitWatches(c.meters[program], b.watches)
	}
	for program, b := range budgets() {
		usage := c.meters[program].Take()
		c.t.Logf("%s, %s: %v", situation, program, usage)

		// Periodic requests do not divide evenly among situations.
		minutes := usage.Elapsed.Minutes() + 0.25
		limit := func(what string, got, fixed, perMinute int) {
			if allowed := fixed + int(float64(perMinute)*minutes); got > allowed {
				c.t.Errorf("%s, %s: %d %s, want at most %d", situation, program, got, what, allowed)
			}
		}
		fixed := costOf(b)
		limit("requests", usage.Requests, fixed.requests, b.perMinute.requests)
		limit("uncached reads", usage.Uncached, fixed.uncached, b.perMinute.uncached)
		limit("lists", usage.Lists, fixed.lists, b.perMinute.lists)
		limit("kB", usage.Bytes/1000, fixed.kB, b.perMinute.kB)
	}
}

// inject gives each meter a new fault, or none if newFault is nil.
func (c meteredCluster) inject(newFault func() apimeter.Fault) {
	for _, meter := range c.meters {
		if newFault == nil {
			meter.Inject(nil)
		} else {
			meter.Inject(newFault())
		}
	}
}

// endWatches ends all watches, whose successors meet the fault.
func (c meteredCluster) endWatches(newFault func() apimeter.Fault) {
	c.inject(newFault)
	for _, meter := range c.meters {
		meter.EndWatches()
	}
}

// addPodObjects creates a bound claim, a ConfigMap and a Secret for each pod.
func (c meteredCluster) addPodObjects() {
	core, dir := c.admin.CoreV1(), c.t.TempDir()
	c.each(pods, func(ctx context.Context, i int) error {
		meta := metav1.ObjectMeta{Name: fmt.Sprint("app-", i), Namespace: metav1.NamespaceDefault}
		pv := localPV(meta.Name, node, filepath.Join(dir, meta.Name))
		if err := os.Mkdir(pv.Spec.Local.Path, 0o755); err != nil {
			return err
		}
		if _, err := core.PersistentVolumes().Create(ctx, pv, metav1.CreateOptions{}); err != nil {
			return err
		}
		claim := &v1.PersistentVolumeClaim{ObjectMeta: meta, Spec: v1.PersistentVolumeClaimSpec{
			VolumeName:       pv.Name,
			StorageClassName: &pv.Spec.StorageClassName,
			AccessModes:      pv.Spec.AccessModes,
			Resources:        v1.VolumeResourceRequirements{Requests: size()},
		}}
		if _, err := core.PersistentVolumeClaims(meta.Namespace).Create(ctx, claim, metav1.CreateOptions{}); err != nil {
			return err
		}
		if _, err := core.ConfigMaps(meta.Namespace).Create(ctx, &v1.ConfigMap{ObjectMeta: meta}, metav1.CreateOptions{}); err != nil {
			return err
		}
		_, err := core.Secrets(meta.Namespace).Create(ctx, &v1.Secret{ObjectMeta: meta}, metav1.CreateOptions{})
		return err
	})
	c.await("the claims are bound", func() error {
		claims, err := core.PersistentVolumeClaims(metav1.NamespaceDefault).List(c.t.Context(), metav1.ListOptions{})
		if err != nil {
			return err
		}
		for _, claim := range claims.Items {
			if claim.Status.Phase != v1.ClaimBound {
				return fmt.Errorf("%s is %s", claim.Name, claim.Status.Phase)
			}
		}
		return nil
	})
}

// addPods creates the first n pods in a version.
func (c meteredCluster) addPods(version string, n int) {
	c.each(n, func(ctx context.Context, i int) error {
		app := fmt.Sprint("app-", i)
		pod := &v1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: app + "-" + version},
			Spec: v1.PodSpec{
				NodeName: node,
				Volumes: []v1.Volume{
					{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: app}}},
					{Name: "config", VolumeSource: v1.VolumeSource{ConfigMap: &v1.ConfigMapVolumeSource{LocalObjectReference: v1.LocalObjectReference{Name: app}}}},
					{Name: "secret", VolumeSource: v1.VolumeSource{Secret: &v1.SecretVolumeSource{SecretName: app}}},
				},
				Containers: []v1.Container{{Name: "main", Image: image, VolumeMounts: []v1.VolumeMount{
					{Name: "data", MountPath: "/data"},
					{Name: "config", MountPath: "/config"},
					{Name: "secret", MountPath: "/secret"},
				}}},
			},
		}
		_, err := c.admin.CoreV1().Pods(metav1.NamespaceDefault).Create(ctx, pod, metav1.CreateOptions{})
		return err
	})
}

// rollOut replaces pods as a StatefulSet does: a new pod follows the end of the old one.
func (c meteredCluster) rollOut() {
	c.each(replaced, func(ctx context.Context, i int) error {
		return c.admin.CoreV1().Pods(metav1.NamespaceDefault).Delete(ctx, fmt.Sprintf("app-%d-old", i), metav1.DeleteOptions{})
	})
	c.awaitPods("", pods-replaced)
	c.addPods("new", replaced)
	c.awaitRunningPods()
}

// awaitStartEvents waits for the events of n started containers. The kubelet sends events at a limited
// rate, and they must count towards the situation that caused them.
func (c meteredCluster) awaitStartEvents(n int) {
	c.await("the events have arrived", func() error {
		events, err := c.admin.CoreV1().Events(metav1.NamespaceDefault).List(c.t.Context(), metav1.ListOptions{FieldSelector: "reason=Started"})
		if err != nil {
			return err
		}
		return atLeast(len(events.Items), n)
	})
}

func (c meteredCluster) awaitRunningPods() { c.awaitPods("status.phase=Running", pods) }

// awaitPods waits until exactly n pods match a field selector.
func (c meteredCluster) awaitPods(selector string, n int) {
	c.await("pods "+selector, func() error {
		list, err := c.admin.CoreV1().Pods(metav1.NamespaceDefault).List(c.t.Context(), metav1.ListOptions{FieldSelector: selector})
		if err == nil && len(list.Items) != n {
			return fmt.Errorf("%d pods, want %d", len(list.Items), n)
		}
		return err
	})
}
