package ociimage

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"runtime"
	"slices"
	"strings"

	"github.com/distribution/reference"
	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// ErrIncomplete is returned for a truncated archive, which may still be being copied.
var ErrIncomplete = errors.New("the archive is incomplete")

// ErrNoName is returned when no image in an archive has a full name.
var ErrNoName = errors.New("no image in the archive has a full name")

// An Archive lists the images in an image archive.
type Archive struct {
	// Images is sorted by Ref and has no duplicate names.
	Images []Named
	// Unnamed counts the other images, which have no name that a pod could use.
	Unnamed int
}

// A Named is an image under one of its names.
type Named struct {
	// Ref is the fully qualified name, with registry host and tag.
	Ref string
	// Written is the name as containerd will store it. It differs from Ref if the archive has a
	// short name.
	Written string
	// IDs are the digests of the image's configurations for the requested architecture; one of them
	// becomes the image ID. There are several only if the image has architecture variants.
	IDs []string
}

// ReadArchive lists the images in a Docker archive or OCI layout, as a plain or gzipped tar file
// from `docker save`, `podman save`, skopeo or similar. It ignores images that are not for arch, a
// GOARCH value that defaults to the running one. It checks that all referenced files are present,
// but not their content. The error may be ErrIncomplete or ErrNoName.
//
// If r is not compressed, ReadArchive seeks past content that it does not need.
func ReadArchive(r io.ReadSeeker, arch string) (Archive, error) {
	if arch == "" {
		arch = runtime.GOARCH
	}
	in, err := decompress(r)
	if err != nil {
		return Archive{}, incomplete(err)
	}
	c, err := readContents(in)
	if err != nil {
		return Archive{}, incomplete(err)
	}
	var tags []tagged
	switch {
	case c.has("oci-layout"): // containerd prefers it, too
		tags, err = c.oci(arch)
	case c.has("manifest.json"):
		tags, err = c.docker(arch)
	case len(c.sizes) == 0:
		err = fmt.Errorf("%w: it is empty", ErrIncomplete)
	default:
		// Docker writes manifest.json last.
		err = fmt.Errorf("%w, or not an image archive: it has neither oci-layout nor manifest.json", ErrIncomplete)
	}
	if err != nil {
		return Archive{}, err
	}
	return named(tags)
}

// decompress returns the content of r, decompressing it if it is gzipped.
func decompress(r io.ReadSeeker) (io.Reader, error) {
	var magic [2]byte
	n, err := io.ReadFull(r, magic[:])
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, err
	}
	if _, err := r.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	if n == 2 && magic == [2]byte{0x1f, 0x8b} {
		return gzip.NewReader(bufio.NewReaderSize(r, 1<<20))
	}
	return r, nil
}

// incomplete maps an early EOF to ErrIncomplete.
func incomplete(err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) {
		return fmt.Errorf("%w: it is truncated", ErrIncomplete)
	}
	return err
}

const (
	maxJSON    = 4 << 20   // bytes per document; a manifest has a few thousand
	maxAllJSON = 64 << 20  // bytes of all retained documents
	maxEntries = 1_000_000 // per archive
)

// contents indexes a tar file: the size of each file, and the content of those that may be JSON.
type contents struct {
	sizes map[string]int64
	json  map[string][]byte
	links map[string]string
}

func readContents(r io.Reader) (*contents, error) {
	c := &contents{sizes: map[string]int64{}, json: map[string][]byte{}, links: map[string]string{}}
	left := maxAllJSON
	for tr := tar.NewReader(r); ; {
		h, err := tr.Next()
		if errors.Is(err, io.EOF) {
			return c, nil
		}
		if errors.Is(err, tar.ErrHeader) {
			return nil, errors.New("not a tar file, plain or gzipped")
		}
		if err != nil {
			return nil, err
		}
		if len(c.sizes)+len(c.links) > maxEntries {
			return nil, fmt.Errorf("it holds more than %d files", maxEntries)
		}
		name := path.Clean(h.Name)
		switch h.Typeflag {
		case tar.TypeSymlink:
			c.links[name] = path.Join(path.Dir(name), h.Linkname)
		case tar.TypeLink:
			c.links[name] = path.Clean(h.Linkname)
		case tar.TypeReg:
			c.sizes[name] = h.Size
			if h.Size > maxJSON || int(h.Size) > left {
				continue
			}
			data, err := readJSON(tr)
			if err != nil {
				return nil, err
			}
			if data != nil {
				left -= len(data)
				c.json[name] = data
			}
		}
	}
}

// readJSON returns a file's content if it starts like a JSON document, and nil otherwise.
func readJSON(r io.Reader) ([]byte, error) {
	var first [1]byte
	_, err := io.ReadFull(r, first[:])
	if errors.Is(err, io.EOF) {
		return nil, nil // an empty file
	}
	if err != nil || first[0] != '{' && first[0] != '[' {
		return nil, err
	}
	rest, err := io.ReadAll(r)
	return slices.Concat(first[:], rest), err
}

func (c *contents) has(name string) bool {
	if _, ok := c.sizes[name]; ok {
		return true
	}
	target, ok := c.links[name]
	if !ok {
		return false
	}
	_, ok = c.sizes[target]
	return ok
}

// decode unmarshals the named file.
func (c *contents) decode(name string, into any) error {
	data, ok := c.json[name]
	if !ok {
		data, ok = c.json[c.links[name]]
	}
	switch {
	case !c.has(name):
		return fmt.Errorf("%w: %s is missing", ErrIncomplete, name)
	case !ok:
		return fmt.Errorf("%s is not JSON", name)
	}
	if err := json.NewDecoder(bytes.NewReader(data)).Decode(into); err != nil {
		return fmt.Errorf("parse %s: %w", name, err)
	}
	return nil
}

// tagged is an image with its name as written in the archive, if any.
type tagged struct {
	name string
	ids  []string
}

// named normalizes the image names to those that pods use.
func named(tags []tagged) (Archive, error) {
	byRef := map[string]Named{}
	var a Archive
	var bare string // a tag without a name, for the message
	for _, t := range tags {
		switch {
		case t.name == "":
			a.Unnamed++
			continue
		case !strings.ContainsAny(t.name, "/:@"):
			a.Unnamed++
			bare = t.name
			continue
		}
		ref, err := reference.ParseDockerRef(t.name)
		if err != nil {
			return Archive{}, fmt.Errorf("invalid image name %q: %w", t.name, err)
		}
		n := byRef[ref.String()]
		n.Ref, n.Written = ref.String(), t.name
		n.IDs = append(n.IDs, t.ids...)
		byRef[n.Ref] = n
	}
	for _, n := range byRef {
		a.Images = append(a.Images, n)
	}
	slices.SortFunc(a.Images, func(a, b Named) int { return strings.Compare(a.Ref, b.Ref) })
	switch {
	case len(a.Images) > 0:
		return a, nil
	case bare != "":
		return Archive{}, fmt.Errorf("%w: only the tag %q", ErrNoName, bare)
	default:
		return Archive{}, ErrNoName
	}
}

// docker reads the legacy format of `docker save`.
func (c *contents) docker(arch string) ([]tagged, error) {
	var images []struct {
		Config   string
		RepoTags []string
		Layers   []string
	}
	if err := c.decode("manifest.json", &images); err != nil {
		return nil, err
	}
	var all []tagged
	var others []string
	for _, img := range images {
		for _, layer := range img.Layers {
			if !c.has(path.Clean(layer)) {
				return nil, fmt.Errorf("%w: layer %s is missing", ErrIncomplete, layer)
			}
		}
		id, platform, err := c.config(path.Clean(img.Config))
		if err != nil {
			return nil, err
		}
		if !fits(platform, arch) {
			others = append(others, platform.String())
			continue
		}
		if len(img.RepoTags) == 0 {
			all = append(all, tagged{})
		}
		for _, tag := range img.RepoTags {
			if !strings.ContainsAny(tag, "/:@") {
				tag += ":latest" // in this format, a bare word is a repository and not a tag
			}
			all = append(all, tagged{tag, []string{id}})
		}
	}
	return all, checkFound(all, others, arch)
}

// checkFound returns an error if an archive has no image for arch.
func checkFound(found []tagged, others []string, arch string) error {
	switch {
	case len(found) > 0:
		return nil
	case len(others) == 0:
		return errors.New("it holds no image")
	default:
		slices.Sort(others)
		return fmt.Errorf("it holds an image for %s, and none for this node, linux/%s", strings.Join(slices.Compact(others), ", "), arch)
	}
}

// config reads an image's configuration and returns the image's ID.
func (c *contents) config(name string) (id string, platform *v1.Platform, err error) {
	var cfg struct {
		OS, Architecture string
	}
	if err := c.decode(name, &cfg); err != nil {
		return "", nil, err
	}
	data, ok := c.json[name]
	if !ok {
		data = c.json[c.links[name]]
	}
	h, _, err := v1.SHA256(bytes.NewReader(data))
	return h.String(), &v1.Platform{OS: cfg.OS, Architecture: cfg.Architecture}, err
}

// fits reports whether an image for p runs on arch. An unspecified platform matches.
func fits(p *v1.Platform, arch string) bool {
	return (p.OS == "" || p.OS == "linux") && (p.Architecture == "" || p.Architecture == arch)
}

// nameAnnotations are the annotations that name an image in a layout. containerd, Docker and
// BuildKit write the full name in the first. The second is OCI's, and is often only a tag.
var nameAnnotations = [...]string{"io.containerd.image.name", "org.opencontainers.image.ref.name"}

// oci reads an OCI layout.
func (c *contents) oci(arch string) ([]tagged, error) {
	var index v1.IndexManifest
	if err := c.decode("index.json", &index); err != nil {
		return nil, err
	}
	var all []tagged
	var others []string
	for _, d := range index.Manifests {
		found, err := c.resolve(d, arch, 0)
		if err != nil {
			return nil, err
		}
		if len(found.ids) == 0 {
			others = append(others, found.others...)
			continue
		}
		t := tagged{ids: found.ids}
		for _, key := range nameAnnotations {
			if t.name == "" {
				t.name = d.Annotations[key]
			}
		}
		all = append(all, t)
	}
	return all, checkFound(all, others, arch)
}

// resolved holds the images that a descriptor leads to.
type resolved struct {
	ids    []string // images for the requested architecture
	others []string // platforms of the other images
}

// resolve follows a descriptor to images, through at most one index. The format allows deeper
// nesting, but no common tool writes it.
func (c *contents) resolve(d v1.Descriptor, arch string, depth int) (resolved, error) {
	blob := blobPath(d.Digest)
	if d.Platform != nil && d.Platform.OS != "" && !fits(d.Platform, arch) {
		if d.Platform.OS == "unknown" { // an attestation, not an image
			return resolved{}, nil
		}
		return resolved{others: []string{d.Platform.String()}}, nil
	}
	switch {
	case d.MediaType.IsIndex() && depth == 0:
		var index v1.IndexManifest
		if err := c.decode(blob, &index); err != nil {
			return resolved{}, err
		}
		var all resolved
		for _, d := range index.Manifests {
			one, err := c.resolve(d, arch, depth+1)
			if err != nil {
				return resolved{}, err
			}
			all.ids, all.others = append(all.ids, one.ids...), append(all.others, one.others...)
		}
		return all, nil
	case d.MediaType.IsImage():
		return c.image(blob, arch)
	default:
		return resolved{}, nil
	}
}

// image reads an image manifest and checks that its blobs are present.
func (c *contents) image(blob, arch string) (resolved, error) {
	var m v1.Manifest
	if err := c.decode(blob, &m); err != nil {
		return resolved{}, err
	}
	if !m.Config.MediaType.IsConfig() {
		return resolved{}, nil // an artifact, not an image
	}
	id, platform, err := c.config(blobPath(m.Config.Digest))
	if err != nil {
		return resolved{}, err
	}
	if !fits(platform, arch) {
		return resolved{others: []string{platform.String()}}, nil
	}
	for _, l := range m.Layers {
		if size, ok := c.sizes[blobPath(l.Digest)]; !ok || size != l.Size {
			return resolved{}, fmt.Errorf("%w: layer %s is missing", ErrIncomplete, l.Digest)
		}
	}
	return resolved{ids: []string{id}}, nil
}
