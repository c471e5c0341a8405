package runtimehost

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

const (
	// importTimeout allows for gigabytes on slow disks.
	importTimeout = 30 * time.Minute
	// visibleTimeout is how long the CRI plugin may take to list an imported image.
	visibleTimeout = 30 * time.Second
	// pinLabel exempts an image from garbage collection. A node without a registry could not pull
	// the image again.
	pinLabel = "io.cri-containerd.pinned"
	pinValue = "pinned"
)

// Image returns the ID of the image named ref, or "" if there is none, and whether it is pinned.
// Image, Import and Pin may be called at any time, but fail before Ready.
func (h *Host) Image(ctx context.Context, ref string) (id string, pinned bool, err error) {
	err = h.withImages(func(client runtimeapi.ImageServiceClient) error {
		id, pinned, err = image(ctx, client, ref)
		return err
	})
	return id, pinned, err
}

// Import imports an archive that contains the given images, and pins them. If an existing image has one of
// their names, the name moves to the imported image.
func (h *Host) Import(ctx context.Context, archive io.Reader, images []ociimage.Named) error {
	return h.withImages(func(client runtimeapi.ImageServiceClient) error {
		return h.importArchive(ctx, client, archive, images)
	})
}

// Pin sets whether the image named ref is exempt from garbage collection.
func (h *Host) Pin(ctx context.Context, ref string, pinned bool) error {
	value := "" // an empty value removes the label
	if pinned {
		value = pinValue
	}
	return h.cfg.ctr(ctx, nil, "images", "label", ref, pinLabel+"="+value)
}

// withImages calls f with a connection to the runtime.
func (h *Host) withImages(f func(runtimeapi.ImageServiceClient) error) error {
	conn, err := h.connect()
	if err != nil {
		return err
	}
	err = f(runtimeapi.NewImageServiceClient(conn))
	return errors.Join(err, conn.Close())
}

func (h *Host) importArchive(ctx context.Context, client runtimeapi.ImageServiceClient, archive io.Reader, images []ociimage.Named) error {
	ctx, cancel := context.WithTimeoutCause(ctx, importTimeout, fmt.Errorf("timed out after %s", importTimeout))
	defer cancel()
	rewritten, w := io.Pipe()
	var rewrite sync.WaitGroup
	rewrite.Go(func() {
		err := ociimage.Rewrite(w, archive, images)
		_ = w.CloseWithError(err) // always returns nil
	})
	err := h.cfg.ctr(ctx, rewritten, "images", "import", "--label", pinLabel+"="+pinValue, "-")
	_ = rewritten.Close()
	rewrite.Wait()
	if err != nil {
		return err
	}

	// containerd does not sync the layers that it unpacks here and never verifies them, so a power
	// loss would leave empty files. Its own option for this, import --local --sync-fs, is no
	// substitute: it records the image before unpacking it.
	if err := syncDisk(h.cfg.RootDir); err != nil {
		return err
	}

	// The import has also pinned the digest references (REPOSITORY@DIGEST). Only the names in the archive
	// should pin an image, so that it can be collected once those names refer to another image.
	for _, img := range images {
		for _, ref := range img.DigestRefs() {
			if slices.ContainsFunc(images, func(other ociimage.Named) bool { return other.Ref == ref }) {
				continue
			}
			if err := h.Pin(ctx, ref, false); err != nil {
				return err
			}
		}
	}
	return awaitImages(ctx, client, images)
}

// awaitImages waits until CRI lists the images as pinned. The CRI plugin learns of them
// asynchronously.
func awaitImages(ctx context.Context, client runtimeapi.ImageServiceClient, images []ociimage.Named) error {
	for _, img := range images {
		for _, ref := range append(img.DigestRefs(), img.Ref) {
			err := awaitImage(ctx, client, ref, func(id string, pinned bool) bool {
				needsPin := ref == img.Ref
				if needsPin && !pinned {
					return false
				}
				return slices.Contains(img.IDs, id)
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// awaitImage waits until the result of [image] satisfies done.
func awaitImage(ctx context.Context, client runtimeapi.ImageServiceClient, ref string, done func(id string, pinned bool) bool) error {
	ctx, cancel := context.WithTimeoutCause(ctx, visibleTimeout, fmt.Errorf("timed out after %s", visibleTimeout))
	defer cancel()
	for {
		id, pinned, err := image(ctx, client, ref)
		if err != nil || done(id, pinned) {
			return err
		}
		if !retry.Sleep(ctx, pollPeriod) {
			return fmt.Errorf("wait for the runtime to update image %s: %w", ref, context.Cause(ctx))
		}
	}
}

// syncDisk syncs the filesystem that contains dir.
func syncDisk(dir string) (err error) {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if err := unix.Syncfs(int(f.Fd())); err != nil {
		return fmt.Errorf("sync the filesystem of %s: %w", dir, err)
	}
	return nil
}
