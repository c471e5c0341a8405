package runtimehost

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"

	"github.com/distribution/reference"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/registries"
)

// A StoredImage is one name of an image in the runtime. Its JSON keys are a public interface.
type StoredImage struct {
	// Name has a tag, or a digest if the image has no tag. It is empty if the image has neither.
	Name    string   `json:"name"`
	ID      string   `json:"id"`
	Digests []string `json:"digests"` // as REPOSITORY@DIGEST
	Size    uint64   `json:"size"`    // in bytes, as transferred
	Pinned  bool     `json:"pinned"`  // exempt from garbage collection
}

// PinnedReferences returns the names and digests of the images that are exempt from garbage collection.
func PinnedReferences(images []StoredImage) []string {
	var refs []string
	for _, image := range images {
		if image.Pinned {
			refs = append(refs, image.Name)
			refs = append(refs, image.Digests...)
		}
	}
	return refs
}

// LoadedImages returns the images that may be in no registry, each under the name by which to save it. They are
// the images that are exempt from garbage collection and not built in, and the other versions of their tags
// that pins name, as TAG@DIGEST. Such a version has lost its tag, and has only a digest or its ID.
func LoadedImages(images []StoredImage, pins []string) []StoredImage {
	var loaded []StoredImage
	for _, image := range images {
		if image.Pinned && image.Name != "" && image.Name != PauseImage && image.Name != DemoImage {
			loaded = append(loaded, image)
		}
	}

	for _, pin := range pins {
		written, digest, _ := strings.Cut(pin, "@")
		tag, err := reference.ParseDockerRef(written)
		if err != nil || !slices.ContainsFunc(loaded, func(image StoredImage) bool { return image.Name == tag.String() }) {
			continue
		}

		byDigest := tag.Name() + "@" + digest
		isVersion := func(image StoredImage) bool { return image.ID == digest || slices.Contains(image.Digests, byDigest) }
		i := slices.IndexFunc(images, isVersion)
		if i < 0 || slices.ContainsFunc(loaded, isVersion) {
			continue
		}

		version := images[i]
		version.Name = byDigest
		if version.ID == digest {
			version.Name = digest
		}
		loaded = append(loaded, version)
	}
	return loaded
}

// ListImages returns the runtime's images, sorted by name.
func (h *Host) ListImages(ctx context.Context) ([]StoredImage, error) {
	var resp *runtimeapi.ListImagesResponse
	err := h.withImages(func(client runtimeapi.ImageServiceClient) (err error) {
		resp, err = client.ListImages(ctx, &runtimeapi.ListImagesRequest{})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("list images: %w", err)
	}

	all := []StoredImage{}
	for _, img := range resp.GetImages() {
		digests := append([]string{}, img.GetRepoDigests()...)
		names := img.GetRepoTags()
		if len(names) == 0 {
			names = []string{cmp.Or(digests...)} // the first digest, or ""
		}
		for _, name := range names {
			all = append(all, StoredImage{Name: name, ID: img.GetId(), Digests: digests, Size: img.GetSize(), Pinned: img.GetPinned()})
		}
	}
	slices.SortFunc(all, func(a, b StoredImage) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	return all, nil
}

// LoadImages imports and pins the images of an archive, and returns once pods can use them. An archive
// that cannot seek is buffered on containerd's disk.
func (h *Host) LoadImages(ctx context.Context, r io.Reader) (ociimage.Archive, error) {
	file, ok := r.(io.ReadSeeker)
	if !ok || !atStart(file) {
		buffer, err := os.CreateTemp(h.cfg.containerdDir(), ".load-")
		if err != nil {
			return ociimage.Archive{}, err
		}
		defer buffer.Close()
		// The file is unlinked at once, so that an interruption leaves nothing behind.
		if err := os.Remove(buffer.Name()); err != nil {
			return ociimage.Archive{}, err
		}
		if _, err := io.Copy(buffer, r); err != nil {
			return ociimage.Archive{}, fmt.Errorf("buffer the archive in %s: %w", h.cfg.containerdDir(), err)
		}
		file = io.NewSectionReader(buffer, 0, math.MaxInt64)
	}

	archive, err := ociimage.ReadArchive(file, "")
	if err != nil {
		return archive, err
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return archive, err
	}
	return archive, h.Import(ctx, file, archive.Images)
}

// LookUpTag returns the image that a pull would get; see [registries.Access.LookUp].
func (h *Host) LookUpTag(ctx context.Context, q registries.Query) (registries.Target, error) {
	return h.cfg.Registries.LookUp(ctx, h.cfg.certsDir(), q)
}

// SaveImages writes the images with the given names to an OCI archive.
func (h *Host) SaveImages(ctx context.Context, file string, names []string) error {
	if err := h.cfg.ctr(ctx, nil, append([]string{"images", "export", "--local", file}, names...)...); err != nil {
		return fmt.Errorf("save images: %w", err)
	}
	return nil
}

// atStart reports whether s can seek, which a pipe cannot, and is at its start.
func atStart(s io.Seeker) bool {
	offset, err := s.Seek(0, io.SeekCurrent)
	return offset == 0 && err == nil
}

// RemoveImage removes the image that a name or ID refers to. If the name is one of several tags, only
// that tag is removed. It fails if a running container would lose its image, or if protect returns an
// error for one of the names to be removed.
func (h *Host) RemoveImage(ctx context.Context, nameOrID string, protect func(ref string) error) error {
	conn, err := h.connect()
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }() // fails only if it is closed
	client := runtimeapi.NewImageServiceClient(conn)
	resp, err := client.ImageStatus(ctx, &runtimeapi.ImageStatusRequest{Image: &runtimeapi.ImageSpec{Image: nameOrID}})
	if err != nil {
		return err
	}

	img := resp.GetImage()
	if img == nil {
		return errors.New(`no such image: "holdfast image ls" lists them`)
	}

	refs := slices.Concat(img.GetRepoTags(), img.GetRepoDigests())
	untag := false
	if name, err := reference.ParseDockerRef(nameOrID); err == nil {
		tags := img.GetRepoTags()
		untag = len(tags) > 1 && slices.Contains(tags, name.String())
		if untag {
			refs = []string{name.String()}
		}
	}

	for _, ref := range refs {
		if ref == PauseImage || ref == DemoImage {
			return fmt.Errorf("%s is built in", ref)
		}
		if err := protect(ref); err != nil {
			return err
		}
	}

	if untag {
		if err := h.cfg.ctr(ctx, nil, "images", "rm", refs[0]); err != nil {
			return err
		}
		return awaitImage(ctx, client, refs[0], func(id string, _ bool) bool { return id == "" })
	}

	if err := checkUnused(ctx, runtimeapi.NewRuntimeServiceClient(conn), img); err != nil {
		return err
	}
	_, err = client.RemoveImage(ctx, &runtimeapi.RemoveImageRequest{Image: &runtimeapi.ImageSpec{Image: img.GetId()}})
	return err
}

// checkUnused returns an error if a container that has not exited uses an image.
func checkUnused(ctx context.Context, client runtimeapi.RuntimeServiceClient, img *runtimeapi.Image) error {
	resp, err := client.ListContainers(ctx, &runtimeapi.ListContainersRequest{})
	if err != nil {
		return err
	}
	for _, c := range resp.GetContainers() {
		uses := c.GetImageId() == img.GetId() || c.GetImageRef() == img.GetId()
		if uses && c.GetState() != runtimeapi.ContainerState_CONTAINER_EXITED {
			labels := c.GetLabels()
			return fmt.Errorf("pod %s/%s uses it: delete or update that pod first", labels["io.kubernetes.pod.namespace"], labels["io.kubernetes.pod.name"])
		}
	}
	return nil
}
