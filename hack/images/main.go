// Command images builds the container images of a whole node, the provisioner, the node
// cleanup controller and the metrics server as OCI archives, without a container engine.
// "make images" runs it for the host, and "make dist" for several architectures.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

// A recipe describes one image. The name and entry point match upstream's, because manifests may
// rely on them.
type recipe struct {
	name, entrypoint, user string
	program                string // Holdfast's binary, which becomes the entry point
	hasDiskTools           bool
}

var recipes = []recipe{
	{name: "local-volume-provisioner", entrypoint: "/local-provisioner", program: "holdfast-provisioner", hasDiskTools: true},
	{name: "local-volume-node-cleanup", entrypoint: "/main", program: "holdfast-node-cleanup", user: "65534"},
	{name: "metrics-server", entrypoint: "/metrics-server", program: "holdfast-metrics-server", user: "65534"},
}

// diskPackages are the Debian packages whose tools cleaner scripts may use.
var diskPackages = []string{"bash", "coreutils", "dash", "diffutils", "e2fsprogs", "findutils", "grep", "gzip", "mawk", "mount", "sed", "tar", "util-linux", "xfsprogs"}

const searchPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// A source is where the files of one architecture's image come from.
type source struct {
	arch string
	bin  string // Holdfast's binaries
	root string // a tree of Debian packages: "/", or one that hack/sysroot unpacked
}

func main() {
	bin := flag.String("bin", "bin", "directory of the built binaries")
	out := flag.String("out", "bin/images/%s.tar", "path of an archive, with %s for the image's name")
	arches := flag.String("arches", "", "architectures, separated by spaces; each has its binaries in BIN/linux-ARCH and its packages in BIN/linux-ARCH/sysroot (default: the host's)")
	registry := flag.String("registry", "holdfast.local", "prefix of the image names")
	tags := flag.String("tag", "dev", "tags of the images, separated by spaces; an image of several architectures gets only the first")
	packages := flag.Bool("packages", false, "only print the Debian packages that the images need")
	only := flag.String("only", "", "name of the one image to build (default all)")
	flag.Parse()
	if *packages {
		fmt.Println(strings.Join(nodePackages, " "))
		return
	}
	if strings.TrimSpace(*tags) == "" {
		exitOnError("-tag", errors.New("name at least one tag"))
	}
	var sources []source
	for arch := range strings.FieldsSeq(*arches) {
		dir := filepath.Join(*bin, "linux-"+arch)
		sources = append(sources, source{arch, dir, filepath.Join(dir, "sysroot")})
	}
	if len(sources) == 0 {
		sources = []source{{runtime.GOARCH, *bin, "/"}}
	}
	archiveOf := func(name string) string { return strings.Replace(*out, "%s", name, 1) }
	for _, r := range recipes {
		if *only != "" && *only != r.name {
			continue
		}
		refs := references(*registry+"/"+r.name, *tags)
		exitOnError(r.name, r.build(context.Background(), sources, refs, archiveOf(r.name)))
		fmt.Printf("Built %s as %s\n", archiveOf(r.name), refs[0])
	}
	if *only == "" || *only == "node" {
		exitOnError("node", buildNode(context.Background(), os.Stdout, sources, references(*registry+"/node", *tags+" latest"), archiveOf))
	}
}

// references returns a repository's image name for each distinct tag in a list that is separated by spaces.
func references(repository, tags string) (refs []string) {
	for tag := range strings.FieldsSeq(tags) {
		if ref := repository + ":" + tag; !slices.Contains(refs, ref) {
			refs = append(refs, ref)
		}
	}
	return refs
}

func exitOnError(image string, err error) {
	if err != nil {
		fmt.Fprintf(os.Stderr, "images: %s: %v\n", image, err)
		os.Exit(1)
	}
}

func (r recipe) build(ctx context.Context, sources []source, refs []string, archive string) error {
	var images []ociimage.Image
	for _, from := range sources {
		files, err := r.files(ctx, from)
		if err != nil {
			return err
		}
		images = append(images, ociimage.Image{
			Refs:       refs,
			Arch:       from.arch,
			Files:      files,
			Entrypoint: []string{r.entrypoint},
			User:       r.user,
			Env:        []string{searchPath},
		})
	}
	return writeArchive(archive, refs[0], images)
}

func writeArchive(archive, ref string, images []ociimage.Image) error {
	var content bytes.Buffer
	var err error
	if len(images) == 1 {
		_, err = ociimage.Build(&content, images[0]) // also a Docker archive
	} else {
		err = ociimage.BuildIndex(&content, ref, images)
	}
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(archive), 0o755); err != nil {
		return err
	}
	return atomicfile.Write(archive, content.Bytes(), 0o644)
}

func (r recipe) files(ctx context.Context, from source) (map[string]ociimage.File, error) {
	program, err := os.ReadFile(filepath.Join(from.bin, r.program))
	if err != nil {
		return nil, err
	}
	files := baseFiles()
	files[r.entrypoint] = ociimage.File{Mode: 0o755, Content: program}
	if !r.hasDiskTools {
		return files, nil
	}
	tools := rootfs{from: from.root, files: files}
	if err := tools.addPackages(ctx, diskPackages, diskTools); err != nil {
		return nil, err
	}
	return files, tools.addScripts("/scripts", cleaner.Scripts())
}

// baseFiles returns what every image has.
func baseFiles() map[string]ociimage.File {
	return map[string]ociimage.File{
		"/run":        {Mode: fs.ModeDir | 0o755},
		"/tmp":        {Mode: fs.ModeDir | fs.ModeSticky | 0o777},
		"/etc/passwd": {Mode: 0o644, Content: []byte("root:x:0:0::/:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n")},
		"/etc/group":  {Mode: 0o644, Content: []byte("root:x:0:\nnogroup:x:65534:\n")},
	}
}
