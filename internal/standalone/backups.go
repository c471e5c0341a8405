package standalone

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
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
func (n *node) backupProblems(in rules.Input) []health.Problem {
	switch {
	case n.backups != nil:
		return n.backups.Problems(in.Claims, n.backupRequests(in))
	case ptr.Deref(n.cfg.Backups.WarnIfNone, true):
		return offsite.Unprotected(in.Claims, in.Volumes, func() offsite.Copies { return offsite.LoadCopies(n.in) }, time.Now())
	default:
		return nil
	}
}

// backupRequests returns what the node's settings, pods, workloads and applications now say about paths of the host.
func (n *node) backupRequests(in rules.Input) offsite.Requests {
	r := offsite.Requests{HostPaths: n.cfg.Backups.HostPaths}
	for _, pod := range slices.Concat(in.Pods, n.kubelet.Pods()) {
		r.Volumes = append(r.Volumes, hostvolume.Of(pod.Annotations, pod.Spec)...)
	}
	for _, w := range in.Workloads() {
		if w.Template != nil {
			r.Volumes = append(r.Volumes, hostvolume.Of(w.Template.Annotations, w.Template.Spec)...)
		}
	}
	for _, app := range in.Applications { // The workloads of a stopped application are not in the API.
		r.Volumes = append(r.Volumes, app.HostVolumes...)
	}
	return r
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
