package ociimage

import (
	"archive/tar"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// nameAnnotations are the annotations that name an image in a layout. containerd, Docker and
// BuildKit write the full name in the first. The second is OCI's, and is often only a tag.
var nameAnnotations = [...]string{"io.containerd.image.name", "org.opencontainers.image.ref.name"}

// maxDepth limits the nesting of indexes, and maxDescriptors the work on one archive.
const (
	maxDepth       = 8
	maxDescriptors = 100_000
)

// oci reads an OCI layout.
func (c *contents) oci(arch string) ([]tagged, error) {
	var index v1.IndexManifest
	if err := c.decode("index.json", &index); err != nil {
		return nil, err
	}

	var all []tagged
	var otherPlatforms []string
	var errAbsent error
	visits := 0
	for _, d := range index.Manifests {
		r := resolver{contents: c, arch: arch, visits: &visits}
		if err := r.resolve(d, nil); err != nil {
			return nil, err
		}
		otherPlatforms = append(otherPlatforms, r.otherPlatforms...)
		if errAbsent == nil {
			errAbsent = r.errAbsent
		}
		switch {
		case len(r.found) > 0:
			t := r.choose()
			t.name = cmp.Or(d.Annotations[nameAnnotations[0]], d.Annotations[nameAnnotations[1]])
			all = append(all, t)
		case r.usualAbsent:
			return nil, r.errAbsent
		}
	}

	if len(all) == 0 && errAbsent != nil {
		return nil, errAbsent
	}
	return all, checkFound(all, otherPlatforms, arch)
}

// A resolver collects the images that one entry of a layout leads to.
type resolver struct {
	*contents
	arch   string
	visits *int // counts the descriptors of the whole archive

	found          []candidate
	otherPlatforms []string // the platforms of images for other architectures
	// errAbsent is set if an entry fits arch, but its content is not in the archive.
	errAbsent error
	// usualAbsent is set if such an entry is of the usual variant, so that containerd would try to read it.
	usualAbsent bool
}

// A candidate is a complete image for the requested architecture.
type candidate struct {
	id   string
	path []v1.Descriptor // from the layout's entry to the image's manifest
}

// isUsualVariant reports whether containerd would select an entry of an index that fits its architecture.
// containerd skips all variants of an architecture other than the usual variant.
func isUsualVariant(d v1.Descriptor) bool {
	usual := map[string]string{"amd64": "v1", "arm64": "v8", "arm": "v7"}
	return d.Platform == nil || d.Platform.Variant == "" || d.Platform.Variant == usual[d.Platform.Architecture]
}

// resolve collects the images below a descriptor. parents are the indexes that lead to the descriptor.
func (r *resolver) resolve(d v1.Descriptor, parents []v1.Descriptor) error {
	*r.visits++
	if *r.visits > maxDescriptors || len(parents) > maxDepth {
		return errors.New("its indexes are nested too deeply")
	}
	if d.Platform != nil && d.Platform.OS != "" && !fits(d.Platform, r.arch) {
		if d.Platform.OS != "unknown" { // "unknown" marks an attestation, which is not an image
			r.otherPlatforms = append(r.otherPlatforms, d.Platform.String())
		}
		return nil
	}

	path := append(slices.Clone(parents), d)
	var err error
	switch {
	case d.MediaType.IsIndex():
		err = r.index(path)
	case d.MediaType.IsImage():
		err = r.image(path)
	}

	// Tools save an index without the platforms that they never pulled, so a missing entry is no error yet.
	if errors.Is(err, ErrIncomplete) {
		r.errAbsent = err
		if isUsualVariant(d) {
			r.usualAbsent = true
		}
		return nil
	}
	return err
}

// index reads the index at the end of path, and resolves its entries.
func (r *resolver) index(path []v1.Descriptor) error {
	var index v1.IndexManifest
	if err := r.decode(blobPath(path[len(path)-1].Digest), &index); err != nil {
		return err
	}
	for _, child := range index.Manifests {
		if err := r.resolve(child, path); err != nil {
			return err
		}
	}
	return nil
}

// image reads the manifest at the end of path, and checks that its blobs are present.
func (r *resolver) image(path []v1.Descriptor) error {
	var m v1.Manifest
	if err := r.decode(blobPath(path[len(path)-1].Digest), &m); err != nil {
		return err
	}
	if !m.Config.MediaType.IsConfig() {
		return nil // an artifact, not an image
	}

	id, platform, err := r.config(blobPath(m.Config.Digest))
	if err != nil {
		return err
	}
	if !fits(platform, r.arch) {
		r.otherPlatforms = append(r.otherPlatforms, platform.String())
		return nil
	}

	for _, l := range m.Layers {
		if size, ok := r.sizes[blobPath(l.Digest)]; !ok || size != l.Size {
			return fmt.Errorf("%w: layer %s is missing", ErrIncomplete, l.Digest)
		}
	}
	r.found = append(r.found, candidate{id, path})
	return nil
}

// choose decides what the entry's name refers to. Usually that is the layout's entry itself, as after a pull. If
// containerd would select an absent image from the entry, or no image, the name refers to the manifest of
// an image that is present.
func (r *resolver) choose() tagged {
	var t tagged
	best := r.found[0]
	for _, c := range slices.Backward(r.found) {
		t.ids = append(t.ids, c.id)
		skippedByContainerd := slices.ContainsFunc(c.path[1:], func(d v1.Descriptor) bool { return !isUsualVariant(d) })
		if !skippedByContainerd {
			best = c
			t.targets = c.path
		}
	}
	if t.targets == nil || r.usualAbsent {
		return tagged{ids: []string{best.id}, targets: best.path[len(best.path)-1:]}
	}
	return t
}

// Rewrite copies an archive, and replaces the index of an OCI layout so that an import creates exactly
// the Ref and the DigestRefs of each of images. images must come from ReadArchive.
func Rewrite(w io.Writer, archive io.Reader, images []Named) error {
	index := v1.IndexManifest{SchemaVersion: 2}
	add := func(name string, d v1.Descriptor) {
		annotations := map[string]string{nameAnnotations[0]: name}
		index.Manifests = append(index.Manifests, v1.Descriptor{MediaType: d.MediaType, Digest: d.Digest, Size: d.Size, Annotations: annotations})
	}
	for _, image := range images {
		for i, target := range image.Targets {
			add(image.digestRef(target), target)
			if i == 0 {
				add(image.Ref, target)
			}
		}
	}

	if len(index.Manifests) == 0 {
		_, err := io.Copy(w, archive)
		return err
	}

	data, err := json.Marshal(index)
	if err != nil {
		return err
	}

	tw := tar.NewWriter(w)
	if err := copyFiles(tw, archive, "index.json"); err != nil {
		return err
	}
	if err := writeBlobs(tw, []blob{{"index.json", data}}); err != nil {
		return err
	}
	return tw.Close()
}

// copyFiles copies the regular files of an archive, other than the file named except.
func copyFiles(tw *tar.Writer, archive io.Reader, except string) error {
	in, _, err := decompress(archive)
	if err != nil {
		return err
	}
	defer in.Close()
	tr := tar.NewReader(in)
	for {
		h, err := tr.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if h.Typeflag != tar.TypeReg || filepath.Clean(h.Name) == except {
			continue
		}
		if err := tw.WriteHeader(&tar.Header{Name: h.Name, Size: h.Size, Mode: 0o644}); err != nil {
			return err
		}
		if _, err := io.Copy(tw, tr); err != nil {
			return err
		}
	}
}
