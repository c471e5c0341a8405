// Command images builds the container images of the provisioner, the node cleanup
// controller and the metrics server as OCI archives, without a container engine.
// "make images" runs it.
package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

// A recipe describes one image. The name and entry point match upstream's, because manifests may
// rely on them.
type recipe struct {
	name, entrypoint, user string
	program                string // Holdfast's binary, which becomes the entry point
	diskTools              bool
}

var recipes = []recipe{
	{name: "local-volume-provisioner", entrypoint: "/local-provisioner", program: "holdfast-provisioner", diskTools: true},
	{name: "local-volume-node-cleanup", entrypoint: "/main", program: "holdfast-node-cleanup", user: "65534"},
	{name: "metrics-server", entrypoint: "/metrics-server", program: "holdfast-metrics-server", user: "65534"},
}

// diskPackages are the Debian packages whose tools cleaner scripts may use.
var diskPackages = []string{"bash", "coreutils", "dash", "e2fsprogs", "findutils", "grep", "mount", "sed", "util-linux", "xfsprogs"}

func main() {
	bin := flag.String("bin", "bin", "directory of the built binaries; the archives are written to its images/ subdirectory")
	registry := flag.String("registry", "holdfast.local", "prefix of the image names")
	tag := flag.String("tag", "dev", "tag of the images")
	flag.Parse()
	for _, r := range recipes {
		ref, archive := *registry+"/"+r.name+":"+*tag, filepath.Join(*bin, "images", r.name+".tar")
		if err := r.build(context.Background(), *bin, ref, archive); err != nil {
			fmt.Fprintf(os.Stderr, "images: %s: %v\n", r.name, err)
			os.Exit(1)
		}
		fmt.Printf("Built %s as %s\n", archive, ref)
	}
}

func (r recipe) build(ctx context.Context, bin, ref, archive string) error {
	program, err := os.ReadFile(filepath.Join(bin, r.program))
	if err != nil {
		return err
	}
	files := rootfs{
		r.entrypoint:  {Mode: 0o755, Content: program},
		"/run":        {Mode: fs.ModeDir | 0o755},
		"/tmp":        {Mode: fs.ModeDir | fs.ModeSticky | 0o777},
		"/etc/passwd": {Mode: 0o644, Content: []byte("root:x:0:0::/:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n")},
		"/etc/group":  {Mode: 0o644, Content: []byte("root:x:0:\nnogroup:x:65534:\n")},
	}
	if r.diskTools {
		if err := files.addPackages(ctx, diskPackages); err != nil {
			return err
		}
		if err := files.addScripts("/scripts", cleaner.Scripts()); err != nil {
			return err
		}
	}
	var image bytes.Buffer
	_, err = ociimage.Build(&image, ociimage.Image{
		Refs: []string{ref}, Files: files, Entrypoint: []string{r.entrypoint}, User: r.user,
		Env: []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"},
	})
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(archive), 0o755); err != nil {
		return err
	}
	return atomicfile.Write(archive, image.Bytes(), 0o644)
}
