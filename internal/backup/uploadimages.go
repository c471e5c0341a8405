package backup

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

// storeImages stores the images that were loaded or come from an archive, and so may be in no registry.
func (u *upload) storeImages(ctx context.Context) error {
	if u.config.ContainerRuntimeEndpoint != "" {
		u.state.omit("", "the images, because the runtime is external")
		return nil
	}
	var failure offsite.Failure
	// While a restored archive of images waits to be loaded, the runtime does not have all images yet.
	canList := u.running && !exists(u.in.Path(instance.RestoredImages))
	if canList {
		err := u.storePresentImages(ctx)
		if err == nil || ctx.Err() != nil || isRepositoryFailure(err) {
			return err
		}
		failure = FailureOf(err, u.in)
	}

	// The present images could not be stored. They are most likely the same as the images of the last run.
	part := Part{Name: catalog.ImagesName}
	if runs := u.catalog.Runs(u.in.ID); len(runs) > 0 {
		if last, ok := runs[0].Part(catalog.ImagesName); ok && u.catalog.Has(last.Snapshot) {
			part = Part{Name: last.Name, Identity: last.Identity, Snapshot: last.Snapshot, Time: runs[0].Time}
		}
	}
	if part.Snapshot == "" {
		u.state.omit("", "the images that were loaded, if any, because the runtime could not list or save them")
	}
	u.addPart(part, failure)
	return nil
}

// storePresentImages adds the runtime's pinned images to the run. It reuses an earlier snapshot of the
// same images, unless the last check of the repository has failed.
func (u *upload) storePresentImages(ctx context.Context) (err error) {
	cfg := nodeconfig.RuntimeHost(u.in, slog.New(slog.DiscardHandler), nil)
	cfg.RuntimeDir, err = runtimehost.FindRuntimeDir()
	if err != nil {
		return err
	}
	host := runtimehost.New(cfg)
	listCtx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	images, err := host.ListImages(listCtx)
	if err != nil {
		return err
	}

	var names []string
	var size int64
	digest := sha256.New()
	for _, image := range images {
		isBuiltIn := image.Name == runtimehost.PauseImage || image.Name == runtimehost.DemoImage
		if image.Pinned && image.Name != "" && !isBuiltIn {
			names = append(names, image.Name)
			size += int64(image.Size)
			fmt.Fprintln(digest, image.Name, image.ID)
		}
	}
	if len(names) == 0 {
		return nil
	}

	part := Part{Name: catalog.ImagesName, Identity: fmt.Sprintf("%.8x", digest.Sum(nil)), Time: time.Now()}
	_, last, isUnchanged := u.catalog.LastWith(u.in.ID, part.Name, part.Identity)
	part.Snapshot = last.Snapshot
	isDamaged := u.done.Status.Check.Failure != offsite.Failure{}
	if !isUnchanged || isDamaged {
		part.Snapshot, err = u.uploadImages(ctx, host, names, size)
		if err != nil {
			return err
		}
	}
	u.addPart(part, offsite.Failure{})
	return nil
}

// uploadImages saves the named images to a temporary archive, and stores that archive. size is their total
// size in bytes.
func (u *upload) uploadImages(ctx context.Context, host *runtimehost.Host, names []string, size int64) (snapshot string, err error) {
	spare, err := u.gate.SpareSpace(u.workDir)
	if err != nil {
		return "", err
	}
	if size > spare {
		return "", fmt.Errorf("their archive needs %sB, and %s can spare %sB: free some space", units.Size(size), u.workDir, units.Size(spare))
	}

	u.Progress.Step("uploading the images that were loaded")
	file, err := newTempFile(u.workDir, reserve{})
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, file.remove()) }()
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
		Tags:     catalog.DataTags(u.in.ID, ""),
		Progress: u.Progress.Add,
	})
}
