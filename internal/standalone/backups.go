package standalone

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/kube/cachedlist"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/podsecurity"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/rules"
)

// newBackupScheduler creates the component that starts the backups to a repository. It returns nil if
// none is configured.
func newBackupScheduler(env *environment) (*offsite.Scheduler, error) {
	settings := env.cfg.Backups
	if !settings.IsSet() {
		return nil, nil
	}
	schedule, err := settings.Times()
	if err != nil {
		return nil, fmt.Errorf("backups.schedule: %w", err)
	}
	scheduler := offsite.NewScheduler(offsite.SchedulerConfig{
		Instance:   env.in,
		Repository: settings.Repository,
		Schedule:   schedule,
		Log:        env.logger("backups"),
	})
	return scheduler, env.metrics.Register(scheduler.Gauge())
}

// backupProblems returns the problems of the scheduled backups, or the warning that there are none.
func (n *node) backupProblems(ctx context.Context, in rules.Input) []health.Problem {
	switch {
	case n.backups != nil:
		return n.scheduledBackupProblems(ctx, in)
	case ptr.Deref(n.cfg.Backups.WarnIfNone, true):
		return offsite.Unprotected(n.storedData(ctx, in), func() offsite.Copies { return offsite.LoadCopies(n.in) }, time.Now())
	default:
		return nil
	}
}

// storedData returns the claims and host directories of the node's pods.
func (n *node) storedData(ctx context.Context, in rules.Input) offsite.Data {
	// Without the namespaces or the PersistentVolumes, the warning is less exact until the next report.
	usage, _ := n.hostUsage(ctx, in)
	volumes := sync.OnceValue(func() []*corev1.PersistentVolume {
		resource := corev1.SchemeGroupVersion.WithResource("persistentvolumes")
		volumes, _ := cachedlist.List[*corev1.PersistentVolume](ctx, n.api.Cached, resource, n.api.admin.CoreV1().PersistentVolumes().List)
		return volumes
	})
	hasOwnData := func(dir string) bool {
		isOfClaim := func(pv *corev1.PersistentVolume) bool {
			return pv.Spec.ClaimRef != nil && fspath.Within(dir, localpv.Path(pv))
		}
		access := nodeaccess.Access{Node: n.in, Settings: n.cfg, Gate: n.storage.gate}
		return !access.IsOwnDirectory(dir) && !slices.ContainsFunc(volumes(), isOfClaim) && n.storage.gate.Host().HasFiles(dir)
	}

	// A directory is as old as its oldest user, which may be a stopped application.
	isOld := map[string]bool{}
	note := func(created metav1.Time, spec corev1.PodSpec) {
		for _, dir := range hostvolume.Writable(spec) {
			isOld[dir] = isOld[dir] || in.Now.Sub(created.Time) >= offsite.Day
		}
	}
	for _, pod := range in.Pods {
		note(pod.CreationTimestamp, pod.Spec)
	}
	for _, w := range in.Workloads() {
		if w.Template != nil {
			note(w.Meta.CreationTimestamp, w.Template.Spec)
		}
	}
	for _, app := range in.Applications {
		for _, v := range app.HostVolumes {
			isOld[v.Path] = isOld[v.Path] || (len(app.History) > 0 && in.Now.Sub(app.History[0].Time) >= offsite.Day)
		}
	}
	listed := n.cfg.Backups.Paths
	dirs := slices.DeleteFunc(usage.DataPaths(n.in.Root), func(dir string) bool { return !isOld[dir] || listed.Excludes(dir) })
	claims := slices.DeleteFunc(slices.Clone(in.Claims), func(claim *corev1.PersistentVolumeClaim) bool {
		return len(listed) > 0 && slices.ContainsFunc(volumes(), func(pv *corev1.PersistentVolume) bool {
			return pv.Name == claim.Spec.VolumeName && listed.Excludes(localpv.Path(pv))
		})
	})
	return offsite.Data{Claims: claims, Usage: in.Volumes, Directories: dirs, HasOwnData: hasOwnData}
}

// recordHostPaths saves the hostPath volumes of the owner's manifests, so that a backup of the stopped node has those
// of static pods and stopped applications too.
func (a *agent) recordHostPaths(ctx context.Context, step func(string)) {
	if _, err := a.readyNode(); err != nil {
		return // The earlier record remains.
	}
	const timeout = 10 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	access := nodeaccess.Access{Node: a.env.in, Running: true}
	// The store is not read, so any namespace may be restricted.
	usage, err := access.HostUsage(ctx, coverage.HostUsage{IsRestricted: true})
	if err == nil {
		err = access.SaveHostPaths(usage)
	}
	if err != nil {
		step("cannot record the host directories for backups of the stopped node: " + err.Error())
	}
}

// scheduledBackupProblems returns the problems of the last backup, and the annotations that the next will ignore.
func (n *node) scheduledBackupProblems(ctx context.Context, in rules.Input) []health.Problem {
	usage, err := n.hostUsage(ctx, in)
	problems := n.backups.Problems(in.Claims, offsite.Requests{Volumes: usage.Volumes, Settings: n.cfg.Backups})
	if err != nil {
		return append(problems, incompleteStatus(n.cfg.NodeName, "cannot check the backups of host directories: "+err.Error(),
			"check the host's load and disk; the node's log may say more"))
	}
	return append(problems, usage.Warnings(n.cfg.Backups)...)
}

// hostUsage returns what the node's pods, workloads and applications now say about paths of the host.
func (n *node) hostUsage(ctx context.Context, in rules.Input) (usage coverage.HostUsage, _ error) {
	resource := corev1.SchemeGroupVersion.WithResource("namespaces")
	namespaces, err := cachedlist.List[*corev1.Namespace](ctx, n.api.Cached, resource, n.api.admin.CoreV1().Namespaces().List)
	if err != nil {
		return usage, fmt.Errorf("list the namespaces: %w", err)
	}
	policy, err := podsecurity.New(n.cfg.Security.PodSecurity, namespaces)
	if err != nil {
		return usage, err
	}

	for _, pod := range slices.Concat(in.Pods, n.kubelet.Pods()) {
		usage.Add(policy, health.Pod(pod.Namespace, pod.Name), &corev1.PodTemplateSpec{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec})
	}
	for _, w := range in.Workloads() {
		if w.Template != nil {
			usage.Add(policy, w.Object, w.Template)
		}
	}

	// The owner's manifests count in every namespace, and while they are stopped.
	usage.Volumes = append(usage.Volumes, n.sources.staticHostVolumes()...)
	for _, app := range in.Applications {
		usage.Volumes = append(usage.Volumes, app.HostVolumes...)
	}
	return usage, nil
}

// loadRestoredImages loads the images that a restore has left, and removes their archive.
func (n *node) loadRestoredImages(ctx context.Context) error {
	const reporter = "restored images"
	file := n.in.Path(instance.RestoredImages)
	for attempt := 1; ; attempt++ {
		err := n.loadImages(ctx, file)
		if attempt == 1 {
			close(n.runtime.imagesRestored)
		}
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			n.status.SetProblems(reporter, nil)
			return idle(ctx)
		}
		n.status.SetProblems(reporter, []health.Problem{{
			Code: health.ImageArchiveInvalid, Severity: health.Error, File: file,
			Message: "the images of the restored backup cannot be loaded: " + err.Error(),
			Hint:    "the node keeps trying; to do without them, remove the file",
		}})
		if !retry.Sleep(ctx, retry.Backoff(attempt, 5*time.Second, 5*time.Minute)) {
			return nil
		}
	}
}

// awaitRestoredImages is a [grpc.UnaryClientInterceptor] that delays the kubelet's use of images. A pod that
// missed its pinned image during the load would run its tag instead.
func (r *privateRuntime) awaitRestoredImages(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if _, ok := req.(*runtimeapi.ImageStatusRequest); ok {
		select {
		case <-r.imagesRestored:
		case <-ctx.Done():
			return fmt.Errorf("the images of the restored backup are still being loaded: %w", ctx.Err())
		}
	}
	return invoke(ctx, method, req, reply, conn, opts...)
}

// loadImages imports an archive of images. It then removes the archive, which is as large as the images
// and would be imported again at every start.
func (n *node) loadImages(ctx context.Context, file string) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	archive, err := n.runtime.LoadImages(ctx, f)
	if err != nil {
		return err
	}
	var refs []string
	for _, image := range archive.Images {
		refs = append(refs, image.Ref)
		refs = append(refs, image.DigestRefs()...)
	}
	n.sources.onImagesImported(refs, false)
	return os.Remove(file)
}
