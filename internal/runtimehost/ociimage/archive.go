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
	"github.com/klauspost/compress/zstd"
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
	// Ref is the fully qualified name, with registry host and tag. It is the ID of an image that was saved by its ID.
	Ref string
	// IDs are the digests of the image's configurations for the requested architecture; one of them
	// becomes the image ID. There are several only if the image has architecture variants.
	IDs []string
	// Targets is the chain of descriptors from the index or manifest that the name refers to, down to the
	// image's manifest. It is empty in the legacy Docker format, which does not retain the registry's
	// manifests.
	Targets []v1.Descriptor
}

// DigestRefs returns the other names by which a pod can refer to the image, as REPOSITORY@DIGEST.
func (n Named) DigestRefs() []string {
	var refs []string
	for _, target := range n.Targets {
		refs = append(refs, n.digestRef(target))
	}
	return slices.DeleteFunc(refs, func(ref string) bool { return ref == n.Ref })
}

func (n Named) digestRef(target v1.Descriptor) string {
	if slices.Contains(n.IDs, n.Ref) {
		return n.Ref // an ID has no repository
	}
	repository, _, hasDigest := strings.Cut(n.Ref, "@")
	if !hasDigest {
		repository = n.Ref[:strings.LastIndexByte(n.Ref, ':')]
	}
	return repository + "@" + target.Digest.String()
}

// ReadArchive lists the images in a Docker archive or OCI layout, as a tar file from `docker save`,
// `podman save`, skopeo or similar, plain or compressed with gzip or zstd. It ignores images that are
// not for arch, a GOARCH value that defaults to the running architecture. It checks that all referenced
// files are present, but not their content. The error may be ErrIncomplete or ErrNoName.
//
// If r is not compressed, ReadArchive seeks past content that it does not need.
func ReadArchive(r io.ReadSeeker, arch string) (Archive, error) {
	if arch == "" {
		arch = runtime.GOARCH
	}
	c, err := readCompressed(r)
	if err != nil {
		return Archive{}, wrapTruncated(err)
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
	return archiveOf(tags)
}

// readCompressed is readContents for a file that may be compressed.
func readCompressed(r io.ReadSeeker) (*contents, error) {
	in, compressed, err := decompress(r)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	if compressed {
		return readContents(in)
	}
	if _, err := r.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	return readContents(r)
}

// decompress returns the content of r, and whether r is compressed.
func decompress(r io.Reader) (_ io.ReadCloser, compressed bool, err error) {
	buffered := bufio.NewReaderSize(r, 1<<20)
	head, _ := buffered.Peek(zstd.HeaderMaxSize) // an error recurs at the next read
	switch {
	case bytes.HasPrefix(head, []byte{0x1f, 0x8b}):
		in, err := gzip.NewReader(buffered)
		return in, true, err
	case new(zstd.Header).Decode(head) == nil:
		in, err := zstd.NewReader(buffered, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true))
		if err != nil {
			return nil, true, err
		}
		return in.IOReadCloser(), true, nil
	default:
		return io.NopCloser(buffered), false, nil
	}
}

// wrapTruncated maps an early EOF to ErrIncomplete.
func wrapTruncated(err error) error {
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
	links map[string]string // the targets of symlinks and hard links
}

func readContents(r io.Reader) (*contents, error) {
	c := &contents{sizes: map[string]int64{}, json: map[string][]byte{}, links: map[string]string{}}
	jsonBudget := maxAllJSON
	tr := tar.NewReader(r)
	for {
		h, err := tr.Next()
		if errors.Is(err, io.EOF) {
			return c, nil
		}
		if errors.Is(err, tar.ErrHeader) {
			return nil, errors.New("not a tar file, plain or compressed with gzip or zstd")
		}
		if err != nil {
			return nil, err
		}
		if len(c.sizes)+len(c.links) > maxEntries {
			return nil, fmt.Errorf("it contains more than %d files", maxEntries)
		}
		name := strings.Clone(path.Clean(h.Name)) // h.Name may be a part of an extended header of 1 MiB
		switch h.Typeflag {
		case tar.TypeSymlink:
			c.links[name] = path.Join(path.Dir(name), h.Linkname)
		case tar.TypeLink:
			c.links[name] = strings.Clone(path.Clean(h.Linkname))
		case tar.TypeReg:
			c.sizes[name] = h.Size
			if h.Size > maxJSON || int(h.Size) > jsonBudget {
				continue
			}
			data, err := readJSON(tr)
			if err != nil {
				return nil, err
			}
			if data != nil {
				jsonBudget -= len(data)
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
	if err != nil {
		return nil, err
	}
	if first[0] != '{' && first[0] != '[' {
		return nil, nil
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
	name    string
	ids     []string
	targets []v1.Descriptor
}

// archiveOf returns the Archive with these images. It normalizes their names to the form that pods use.
func archiveOf(tags []tagged) (Archive, error) {
	byRef := map[string]Named{}
	var a Archive
	var bare string // a tag without a name, for the message
	for _, t := range tags {
		switch {
		case t.name == "":
			a.Unnamed++
			continue
		case slices.Contains(t.ids, t.name):
			byRef[t.name] = Named{Ref: t.name, IDs: t.ids, Targets: t.targets}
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
		byRef[ref.String()] = Named{Ref: ref.String(), IDs: t.ids, Targets: t.targets} // the last wins, as in containerd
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
	var otherPlatforms []string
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
			otherPlatforms = append(otherPlatforms, platform.String())
			continue
		}
		if len(img.RepoTags) == 0 {
			all = append(all, tagged{})
		}
		for _, tag := range img.RepoTags {
			if !strings.ContainsAny(tag, "/:@") {
				tag += ":latest" // in this format, a bare word is a repository and not a tag
			}
			all = append(all, tagged{name: tag, ids: []string{id}})
		}
	}
	return all, checkFound(all, otherPlatforms, arch)
}

// checkFound returns an error if an archive has no image for arch. otherPlatforms are the platforms of
// the images that were skipped.
func checkFound(found []tagged, otherPlatforms []string, arch string) error {
	switch {
	case len(found) > 0:
		return nil
	case len(otherPlatforms) == 0:
		return errors.New("it contains no image")
	default:
		slices.Sort(otherPlatforms)
		return fmt.Errorf("it contains an image for %s, and none for this node, linux/%s", strings.Join(slices.Compact(otherPlatforms), ", "), arch)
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
	fitsOS := p.OS == "" || p.OS == "linux"
	fitsArch := p.Architecture == "" || p.Architecture == arch
	return fitsOS && fitsArch
}
