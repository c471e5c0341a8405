package upload

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/backup/repository"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/backup/tempfile"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

// storeImages stores the images that were loaded or come from an archive, and so may be in no registry.
// There is no outcome if the runtime cannot list them.
func (u *job) storeImages(ctx context.Context) ([]outcome, error) {
	// While a restored archive of images waits to be loaded, the runtime does not have all images yet.
	if u.Settings.ContainerRuntimeEndpoint != "" || !u.Running || exists(u.Node.Path(instance.RestoredImages)) {
		return nil, nil
	}
	o := outcome{Part: archive.Part{Name: catalog.ImagesName}}
	err := u.storePresentImages(ctx, &o.Part)
	if ctx.Err() != nil || repository.IsFailure(err) {
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	if err != nil {
		o.failure = repository.FailureOf(err, u.Node)
	}
	return []outcome{o}, nil
}

// listImages returns the runtime of a running node, and its images.
func (u *job) listImages(ctx context.Context) (_ *runtimehost.Host, _ []runtimehost.StoredImage, err error) {
	cfg := nodeconfig.RuntimeHost(u.Node, slog.New(slog.DiscardHandler), nil)
	cfg.RuntimeDir, err = runtimehost.FindRuntimeDir()
	if err != nil {
		return nil, nil, err
	}
	host := runtimehost.New(cfg)
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	images, err := host.ListImages(ctx)
	return host, images, err
}

// lackingImages says which loaded images a commit without a new snapshot of the images lacks, or returns "".
// stored is the time of the images that the commit carries over, or zero.
func (u *job) lackingImages(ctx context.Context, stored time.Time, failure offsite.Failure) string {
	var names []string
	var err error
	cause := "their first upload had not finished"
	switch {
	case !u.Running:
		cause = "a backup can read them only while the node runs"
		names, err = runtimehost.LoadedSince(u.Node.Root, stored)
	case failure != offsite.Failure{}:
		return "the images that were loaded since their last backup: " + failure.Message
	case stored.IsZero():
		var images []runtimehost.StoredImage
		_, images, err = u.listImages(ctx)
		for _, image := range runtimehost.LoadedImages(images, nil) {
			names = append(names, image.Name)
		}
	}

	switch {
	case err != nil:
		return "the images that were loaded since their last backup: cannot list the images: " + err.Error()
	case len(names) > 0:
		return fmt.Sprintf("these loaded images, because %s: %s", cause, strings.Join(names, ", "))
	default:
		return ""
	}
}

// storePresentImages completes part with the runtime's loaded images. It reuses an earlier restic snapshot of the
// same images, unless that may be damaged or repaired.
func (u *job) storePresentImages(ctx context.Context, part *archive.Part) (err error) {
	host, images, err := u.listImages(ctx)
	if err != nil {
		return err
	}
	if len(runtimehost.LoadedImages(images, nil)) == 0 {
		return nil
	}
	apps, err := nodeaccess.ListApplications(ctx, u.Node)
	if err != nil {
		return fmt.Errorf("list the applications: %w", err)
	}

	var names []string
	var size int64
	digest := sha256.New()
	for _, image := range runtimehost.LoadedImages(images, control.ImagesInUse(apps)) {
		names = append(names, image.Name)
		size += int64(image.Size)
		fmt.Fprintln(digest, image.Name, image.ID)
	}

	part.Identity = fmt.Sprintf("%.8x", digest.Sum(nil))
	part.Time = time.Now()
	content := u.catalog.Load()
	_, last, ok := content.LastWith(u.Node.ID, part.Name, part.Identity)
	part.ResticSnapshot = last.Snapshot
	if !ok || u.isDamaged || content.Snapshot(last.Snapshot).Original != "" {
		part.ResticSnapshot, err = u.uploadImages(ctx, host, names, size)
	}
	return err
}

// uploadImages saves the named images to a temporary archive, and stores that archive. size is their total
// size in bytes.
func (u *job) uploadImages(ctx context.Context, host *runtimehost.Host, names []string, size int64) (snapshot string, err error) {
	spare, err := u.Gate.SpareSpace(u.workDir)
	if err != nil {
		return "", err
	}
	if size > spare {
		return "", fmt.Errorf("their archive needs %sB, and %s can spare %sB: free some space", units.Size(size), u.workDir, units.Size(spare))
	}

	u.Progress.Detail("uploading the images that were loaded")
	file, err := tempfile.New(u.workDir, tempfile.Reserve{})
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, file.Remove()) }()
	if err := host.SaveImages(ctx, file.Name(), names); err != nil {
		return "", err
	}
	archive, err := os.Open(file.Name())
	if err != nil {
		return "", err
	}
	defer archive.Close()

	u.Progress.Begin("images", size)
	return u.backup(ctx, restic.Backup{
		Path:     catalog.ImagesPath,
		File:     archive,
		Tags:     catalog.DataTags(u.Node.ID, ""),
		Progress: u.Progress.Add,
	})
}
