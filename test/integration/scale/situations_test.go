//go:build full

package scale

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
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

// A situation is a period for which requests are counted. Its value is its row in the manual.
type situation string

const (
	start          situation = "start, until all pods run"
	idle           situation = "four idle minutes"
	watchesEnd     situation = "all watches end"
	versionExpired situation = "all resource versions expire"
	rollout        situation = "20 pods are replaced"
	throttled      situation = "30 s of status 429"
	outage         situation = "a minute without the API server"
)

// A meteredCluster has one of each program.
type meteredCluster struct {
	*cluster
	meters map[string]*apimeter.Meter // by program
}

// runSituations starts one of each program, and reports what each has used in each situation. A
// situation lasts until every program watches again.
func runSituations(cluster *cluster, report func(s situation, program string, usage apimeter.Usage)) {
	c := meteredCluster{cluster: cluster, meters: map[string]*apimeter.Meter{}}
	end := func(s situation) {
		for program, b := range budgets() {
			c.awaitWatches(c.meters[program], b.watches)
		}
		// A watch that begins with a list of all PVs is open long before that list has arrived.
		c.await("the end of node cleanup's lists", func() error { return atLeast(int(c.meters["node cleanup"].Silence().Seconds()), 3) })
		for program, meter := range c.meters {
			usage := meter.Take()
			c.t.Logf("%s, %s: %v", s, program, usage)
			report(s, program, usage)
		}
	}

	c.start()
	end(start)

	time.Sleep(4 * time.Minute)
	end(idle)

	c.endWatches(nil)
	end(watchesEnd)

	c.endWatches(apimeter.Expire)
	end(versionExpired)

	c.rollOut()
	c.awaitStartEvents(pods + replaced)
	end(rollout)

	c.endWatches(func() apimeter.Fault { return apimeter.Throttle(10) })
	time.Sleep(30 * time.Second)
	c.inject(nil)
	end(throttled)

	c.Kill(controlplane.APIServer)
	time.Sleep(time.Minute)
	c.Resume(controlplane.APIServer)
	c.awaitLeases(1, time.Now())
	end(outage)
}

// start creates the objects, starts the programs, and waits until the pods run and the disks are offered.
func (c meteredCluster) start() {
	c.addForeignPVs(0, foreignPVs)
	c.addPodObjects()
	c.addPods("old", pods)
	for program := range budgets() {
		c.meters[program] = apimeter.New()
	}

	dir := c.t.TempDir()
	for i := range disks {
		disktest.Tmpfs(c.t, filepath.Join(dir, fmt.Sprint(i)))
	}
	c.startKubelet(c.meters["kubelet"], node)
	c.awaitLeases(1, time.Time{})
	c.startProvisioner(c.meters["provisioner"], node, dir)
	c.startNodeCleanup(c.meters["node cleanup"])
	c.startMetricsServer(c.meters["metrics server"])
	c.awaitOffers(disks)
	c.awaitRunningPods()
	c.awaitStartEvents(pods)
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
		c.await("the end of the watches", meter.EndWatches)
	}
}

// addPodObjects creates a bound claim, a ConfigMap and a Secret for each pod.
func (c meteredCluster) addPodObjects() {
	core, dir := c.admin.CoreV1(), c.t.TempDir()
	c.each(0, pods, func(ctx context.Context, i int) error {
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
	c.each(0, n, func(ctx context.Context, i int) error {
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
	c.each(0, replaced, func(ctx context.Context, i int) error {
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
