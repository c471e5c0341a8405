package conformance

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

// networkTools maps a path in an image to the host binary that is copied there. The
// cluster suite parses the output of these tools, so stand-ins would not do.
var networkTools = map[string]string{
	"/bin/curl": "curl", "/bin/dig": "dig", "/bin/getent": "getent",
	"/bin/nc": "nc.openbsd", "/bin/nslookup": "nslookup",
}

// ClusterImages returns the images of the cluster suite: those of the node suite, with
// the host's network tools where upstream's have them, kubectl's demo images, and an
// aggregated API server with its etcd.
func ClusterImages(ctx context.Context, b Binaries) ([]ociimage.Image, error) {
	images, err := baseImages(ctx, b)
	if err != nil {
		return nil, err
	}
	tools, err := hostFiles(ctx, networkTools)
	if err != nil {
		return nil, err
	}
	bash, err := hostFiles(ctx, map[string]string{"/bin/bash": "bash"})
	if err != nil {
		return nil, err
	}
	// Debian's busybox shell drops environment variables whose names contain a dash, so
	// "sh" is bash. A test that runs /bin/sh in this image expects busybox's messages.
	bash["/usr/local/bin/sh"] = link("/bin/bash")
	images[busyboxImage] = withFiles(images[busyboxImage], bash)
	// That shell would also run its own nc and nslookup in place of the host's.
	maps.Copy(tools, bash)
	tools["/bin/sh"] = link("bash")
	for _, name := range []string{"kitten", "nautilus"} {
		demo := withFiles(images[agnhostImage], map[string]ociimage.File{
			"/data.json": text(0o644, fmt.Sprintf("{%q: %q}\n", "image", name+".jpg")),
			// The image volume test expects the name of upstream's base image here.
			"/etc/os-release": text(0o644, "NAME=\"Stand-in for Alpine Linux\"\n"),
		})
		demo.Cmd = []string{"test-webserver"}
		images[testImages+name+":1.8"] = demo
	}
	for _, ref := range []string{agnhostImage, dnsImage} {
		images[ref] = withFiles(images[ref], tools)
	}
	apiServer, err := staticBinary(b.APIServer)
	if err != nil {
		return nil, err
	}
	images[testImages+"sample-apiserver:1.29.2"] = ociimage.Image{
		Files: map[string]ociimage.File{"/sample-apiserver": apiServer}, Entrypoint: []string{"/sample-apiserver"},
	}
	controlPlane, err := staticBinary(b.ControlPlane)
	if err != nil {
		return nil, err
	}
	images[etcdImage] = withFiles(images[busyboxImage], map[string]ociimage.File{
		"/controlplane":       controlPlane,
		"/usr/local/bin/etcd": text(0o755, "#!/bin/sh\nexec /controlplane etcd \"$@\"\n"),
	})
	return named(images), nil
}

// libraryPath matches a path in the output of ldd.
var libraryPath = regexp.MustCompile(`(/\S+) \(0x`)

// hostFiles returns host binaries, under the paths that are the keys of binaries, and
// the shared libraries that they load.
func hostFiles(ctx context.Context, binaries map[string]string) (map[string]ociimage.File, error) {
	sources := map[string]string{}
	for path, name := range binaries {
		source, err := exec.LookPath(name)
		if err != nil {
			return nil, fmt.Errorf("%w; install it with make deps-conformance", err)
		}
		sources[path] = source
		out, err := exec.CommandContext(ctx, "ldd", source).Output()
		if err != nil {
			return nil, fmt.Errorf("list the libraries of %s: %w", source, err)
		}
		for _, match := range libraryPath.FindAllStringSubmatch(string(out), -1) {
			sources[match[1]] = match[1]
		}
	}
	files := map[string]ociimage.File{}
	for path, source := range sources {
		content, err := os.ReadFile(source)
		if err != nil {
			return nil, err
		}
		files[path] = ociimage.File{Mode: 0o755, Content: content}
	}
	return files, nil
}

// withFiles returns a copy of image with files added or replaced.
func withFiles(image ociimage.Image, files map[string]ociimage.File) ociimage.Image {
	image.Files = maps.Clone(image.Files)
	maps.Copy(image.Files, files)
	return image
}
