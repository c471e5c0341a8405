// Package ociimage builds single-layer container images from files, without a container engine, and
// lists the images in any image archive. Its output is both an OCI layout and a Docker archive, so
// every runtime can import it.
//
// The package does no I/O beyond its arguments. Builds are reproducible, so an image ID shows
// whether a runtime's copy is up to date. All functions are safe for concurrent use.
package ociimage

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"runtime"
	"slices"
	"strings"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// An Image describes an image to build.
type Image struct {
	// Refs are the image's fully qualified names, such as holdfast.local/demo:latest. At least one
	// is required.
	Refs []string
	// Files is the image's content by clean absolute path. Missing parent directories are created
	// with mode 0755.
	Files map[string]File
	// Entrypoint, Cmd, Env ("NAME=value") and User ("65534", "1:1") are the
	// image's defaults, as in a Dockerfile.
	Entrypoint, Cmd, Env []string
	User                 string
	// Volumes and Ports ("6443/tcp") are declared for a container engine.
	Volumes, Ports []string
	// StopSignal ("SIGINT") stops the container. It defaults to SIGTERM.
	StopSignal string
	// Healthcheck may be nil. It is an extension of Docker's.
	Healthcheck *v1.HealthConfig
	// Arch is a GOARCH value. It defaults to the running architecture.
	Arch string
}

// A File is a regular file, directory or symlink in an Image, owned by root.
type File struct {
	// Mode is the permission bits, plus fs.ModeDir or fs.ModeSymlink for those types.
	Mode fs.FileMode
	// Content is a file's data or a symlink's target. It is empty for a directory.
	Content []byte
}

// epoch is the timestamp of everything in an image.
var epoch = time.Unix(0, 0).UTC()

// Build writes img to w and returns its ID, the digest of its configuration
// ("sha256:…"), which is the ID that a CRI runtime reports for it.
func Build(w io.Writer, img Image) (id string, err error) {
	if len(img.Refs) == 0 {
		return "", errors.New("build image: it has no name")
	}
	if img.Arch == "" {
		img.Arch = runtime.GOARCH
	}
	built, err := assemble(img)
	if err == nil {
		id, err = writeArchive(w, built, img.Refs)
	}
	if err != nil {
		return "", fmt.Errorf("build image %s: %w", img.Refs[0], err)
	}
	return id, nil
}

// assemble builds the layer and the configuration.
func assemble(img Image) (v1.Image, error) {
	content, err := layer(img.Files)
	if err != nil {
		return nil, err
	}

	base := mutate.MediaType(mutate.ConfigMediaType(empty.Image, types.OCIConfigJSON), types.OCIManifestSchema1)
	// The layer is uncompressed, because these images are only copied locally, once.
	built, err := mutate.Append(base, mutate.Addendum{
		Layer:     static.NewLayer(content, types.OCIUncompressedLayer),
		History:   v1.History{CreatedBy: "holdfast", Created: v1.Time{Time: epoch}},
		MediaType: types.OCIUncompressedLayer,
	})
	if err != nil {
		return nil, err
	}

	cfg, err := built.ConfigFile()
	if err != nil {
		return nil, err
	}

	cfg = cfg.DeepCopy()
	cfg.OS = "linux"
	cfg.Architecture = img.Arch
	cfg.Created = v1.Time{Time: epoch}
	cfg.Config = v1.Config{Entrypoint: img.Entrypoint, Cmd: img.Cmd, Env: img.Env, User: img.User, WorkingDir: "/"}
	cfg.Config.Volumes = setOf(img.Volumes)
	cfg.Config.ExposedPorts = setOf(img.Ports)
	cfg.Config.StopSignal = img.StopSignal
	cfg.Config.Healthcheck = img.Healthcheck
	return mutate.ConfigFile(built, cfg)
}

func setOf(names []string) map[string]struct{} {
	set := map[string]struct{}{}
	for _, name := range names {
		set[name] = struct{}{}
	}
	return set
}

// layer writes files as a tar archive, in the order of their paths.
func layer(files map[string]File) ([]byte, error) {
	all, err := withParentDirs(files)
	if err != nil {
		return nil, err
	}
	var buf bytes.Buffer
	tw := tar.NewWriter(&buf)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if err := writeEntry(tw, strings.TrimPrefix(name, "/"), all[name]); err != nil {
			return nil, err
		}
	}
	if err := tw.Close(); err != nil {
		return nil, err
	}
	return buf.Bytes(), nil
}

// withParentDirs validates files and adds their missing parent directories.
func withParentDirs(files map[string]File) (map[string]File, error) {
	all := make(map[string]File, len(files))
	const supportedBits = fs.ModePerm | fs.ModeDir | fs.ModeSymlink | fs.ModeSticky | fs.ModeSetuid | fs.ModeSetgid
	for name, f := range files {
		hasOtherBits := f.Mode&^supportedBits != 0
		hasTwoTypes := f.Mode.IsDir() && f.Mode&fs.ModeSymlink != 0
		switch {
		case !path.IsAbs(name) || path.Clean(name) != name || name == "/":
			return nil, fmt.Errorf("path %q is not absolute and clean", name)
		case hasOtherBits || hasTwoTypes:
			return nil, fmt.Errorf("path %q is not a file, directory or symlink", name)
		case f.Mode.IsDir() && len(f.Content) > 0:
			return nil, fmt.Errorf("path %q is a directory but has content", name)
		case f.Mode&fs.ModeSymlink != 0 && len(f.Content) == 0:
			return nil, fmt.Errorf("path %q is a symlink without a target", name)
		}
		all[name] = f
	}

	for name := range files {
		for dir := path.Dir(name); dir != "/"; dir = path.Dir(dir) {
			if f, ok := all[dir]; !ok {
				all[dir] = File{Mode: fs.ModeDir | 0o755}
			} else if !f.Mode.IsDir() {
				return nil, fmt.Errorf("path %q lies below the file %q", name, dir)
			}
		}
	}
	return all, nil
}

func writeEntry(tw *tar.Writer, name string, f File) error {
	h := &tar.Header{
		Typeflag: tar.TypeReg,
		Name:     name,
		Mode:     int64(f.Mode.Perm()) | specialBits(f.Mode),
		Size:     int64(len(f.Content)),
		ModTime:  epoch,
	}
	switch {
	case f.Mode.IsDir():
		h.Typeflag = tar.TypeDir
		h.Name = name + "/"
	case f.Mode&fs.ModeSymlink != 0:
		h.Typeflag = tar.TypeSymlink
		h.Linkname = string(f.Content)
		h.Size = 0
		return tw.WriteHeader(h)
	}

	if err := tw.WriteHeader(h); err != nil {
		return err
	}
	_, err := tw.Write(f.Content)
	return err
}

// specialBits returns the setuid, setgid and sticky bits of mode in tar's encoding.
func specialBits(mode fs.FileMode) int64 {
	var bits int64
	for from, to := range map[fs.FileMode]int64{fs.ModeSetuid: 0o4000, fs.ModeSetgid: 0o2000, fs.ModeSticky: 0o1000} {
		if mode&from != 0 {
			bits |= to
		}
	}
	return bits
}

// writeArchive writes built's blobs once, with an OCI index and a docker
// manifest that both point at them.
func writeArchive(w io.Writer, built v1.Image, refs []string) (id string, err error) {
	blobs, err := blobsOf(built)
	if err != nil {
		return "", err
	}

	index, err := ociIndex(built, refs)
	if err != nil {
		return "", err
	}

	configBlob := blobs[0]
	layerBlob := blobs[2]
	docker, err := json.Marshal([]map[string]any{{
		"Config":   configBlob.path,
		"RepoTags": refs,
		"Layers":   []string{layerBlob.path},
	}})
	if err != nil {
		return "", err
	}

	tw := tar.NewWriter(w)
	entries := []blob{
		{"index.json", index},
		{"manifest.json", docker},
		{"oci-layout", []byte(layoutVersion)},
	}
	if err := writeBlobs(tw, slices.Concat(blobs, entries)); err != nil {
		return "", err
	}

	if err := tw.Close(); err != nil {
		return "", err
	}
	name, err := built.ConfigName()
	return name.String(), err
}

// A blob is one file of the archive.
type blob struct {
	path string
	data []byte
}

// layoutVersion is the content of a layout's oci-layout file.
const layoutVersion = `{"imageLayoutVersion":"1.0.0"}`

func writeBlobs(tw *tar.Writer, blobs []blob) error {
	for _, b := range blobs {
		if err := writeEntry(tw, b.path, File{Mode: 0o644, Content: b.data}); err != nil {
			return err
		}
	}
	return nil
}

// blobsOf returns configuration, manifest and layer, in that order.
func blobsOf(built v1.Image) ([]blob, error) {
	cfgName, err := built.ConfigName()
	if err != nil {
		return nil, err
	}

	cfg, err := built.RawConfigFile()
	if err != nil {
		return nil, err
	}

	digest, err := built.Digest()
	if err != nil {
		return nil, err
	}

	manifest, err := built.RawManifest()
	if err != nil {
		return nil, err
	}

	layers, err := built.Layers()
	if err != nil {
		return nil, err
	}

	layerName, err := layers[0].Digest()
	if err != nil {
		return nil, err
	}

	rc, err := layers[0].Uncompressed()
	if err != nil {
		return nil, err
	}

	content, err := io.ReadAll(rc)
	if err := errors.Join(err, rc.Close()); err != nil {
		return nil, err
	}
	return []blob{{blobPath(cfgName), cfg}, {blobPath(digest), manifest}, {blobPath(layerName), content}}, nil
}

func blobPath(h v1.Hash) string { return path.Join("blobs", h.Algorithm, h.Hex) }

// ociIndex returns an index that lists the manifest once per name. containerd reads the full name
// from the annotation.
func ociIndex(built v1.Image, refs []string) ([]byte, error) {
	digest, err := built.Digest()
	if err != nil {
		return nil, err
	}

	size, err := built.Size()
	if err != nil {
		return nil, err
	}

	cfg, err := built.ConfigFile()
	if err != nil {
		return nil, err
	}

	index := v1.IndexManifest{SchemaVersion: 2, MediaType: types.OCIImageIndex}
	for _, ref := range refs {
		index.Manifests = append(index.Manifests, v1.Descriptor{
			MediaType: types.OCIManifestSchema1,
			Digest:    digest,
			Size:      size,
			Platform:  &v1.Platform{OS: cfg.OS, Architecture: cfg.Architecture},
			Annotations: map[string]string{
				"io.containerd.image.name":          ref,
				"org.opencontainers.image.ref.name": ref,
			},
		})
	}
	return json.Marshal(index)
}
