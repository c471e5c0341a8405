package kubeadm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

// pauseImage is the sandbox image. Holdfast's own is used, which containerd then pins.
const pauseImage = runtimehost.PauseImage

// writeImages writes the archives that every node imports, and returns their paths.
func writeImages(ctx context.Context, config Config, version string) ([]string, error) {
	images, err := systemImages(ctx, config, version)
	if err != nil {
		return nil, err
	}
	var writers []func(io.Writer) error
	for _, name := range []string{"pause", "demo"} {
		writers = append(writers, func(w io.Writer) error { return runtimehost.ExportImage(w, config.bin("runtime"), name) })
	}
	for _, image := range slices.Concat(images, config.Images) {
		writers = append(writers, func(w io.Writer) error {
			_, err := ociimage.Build(w, image)
			return err
		})
	}
	var archives []string
	for i, write := range writers {
		file, err := os.Create(filepath.Join(config.Dir, fmt.Sprintf("image-%d.tar", i)))
		if err != nil {
			return nil, err
		}
		if err := errors.Join(write(file), file.Close()); err != nil {
			return nil, err
		}
		archives = append(archives, file.Name())
	}
	return archives, nil
}

// systemImages returns the images that kubeadm requires, under the names that it lists.
func systemImages(ctx context.Context, config Config, version string) ([]ociimage.Image, error) {
	list, err := exec.CommandContext(ctx, config.kubernetes("kubeadm"), "config", "images", "list", "--kubernetes-version", version).Output()
	if err != nil {
		return nil, fmt.Errorf("list kubeadm's images: %w", err)
	}
	refs := map[string][]string{}
	for ref := range strings.FieldsSeq(string(list)) {
		name, _, _ := strings.Cut(path.Base(ref), ":")
		refs[name] = []string{ref}
	}
	var r fileReader
	// The control plane is one binary, and so one image with several names.
	controlPlane := ociimage.Image{Files: map[string]ociimage.File{
		"/controlplane": r.read(config.kubernetes("controlplane")),
		"/bin/sh":       r.read(busybox),
		"/tmp":          {Mode: fs.ModeDir | fs.ModeSticky | 0o777},
	}}
	for _, name := range []string{"etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"} {
		controlPlane.Refs = append(controlPlane.Refs, refs[name]...)
		controlPlane.Files["/usr/local/bin/"+name] = ociimage.File{Mode: 0o755, Content: []byte("#!/bin/sh\nexec /controlplane " + name + " \"$@\"\n")}
	}
	proxy := ociimage.Image{Refs: refs["kube-proxy"], Files: map[string]ociimage.File{"/usr/local/bin/kube-proxy": r.read(config.kubernetes("kube-proxy"))}}
	iptables, err := iptablesFiles(ctx)
	if err != nil {
		return nil, err
	}
	maps.Copy(proxy.Files, iptables)
	return []ociimage.Image{
		controlPlane, proxy,
		{Refs: refs["coredns"], Files: map[string]ociimage.File{"/coredns": r.read(config.bin("tools", "coredns"))}, Entrypoint: []string{"/coredns"}},
		{Refs: refs["pause"], Files: map[string]ociimage.File{"/pause": r.read(config.bin("runtime", "pause"))}, Entrypoint: []string{"/pause"}},
	}, r.err
}

// busybox is the host's statically linked busybox.
const busybox = "/bin/busybox"

// libraryPath matches a path in the output of ldd.
var libraryPath = regexp.MustCompile(`(/\S+) \(0x`)

// iptablesFiles returns the host's iptables with its extensions and libraries. kube-proxy must use
// the same backend as the CNI plugins on the host.
func iptablesFiles(ctx context.Context) (map[string]ociimage.File, error) {
	binary, err := exec.LookPath("iptables")
	if err != nil {
		return nil, err
	}
	sources, _ := filepath.Glob("/usr/lib/*/xtables/*.so") // the pattern is valid
	sources = append(sources, binary)
	libraries, err := exec.CommandContext(ctx, "ldd", sources...).Output()
	if err != nil {
		return nil, fmt.Errorf("list the libraries of %s: %w", binary, err)
	}
	for _, match := range libraryPath.FindAllStringSubmatch(string(libraries), -1) {
		sources = append(sources, match[1])
	}
	slices.Sort(sources)
	var r fileReader
	files := map[string]ociimage.File{"/etc/protocols": r.read("/etc/protocols")}
	for _, source := range slices.Compact(sources) {
		files[source] = r.read(source)
	}
	for _, name := range []string{"iptables", "ip6tables"} {
		for _, suffix := range []string{"", "-save", "-restore"} {
			files["/usr/local/sbin/"+name+suffix] = ociimage.File{Mode: fs.ModeSymlink | 0o777, Content: []byte(binary)}
		}
	}
	return files, r.err
}

// A fileReader reads the host's files for an image, and collects the errors.
type fileReader struct{ err error }

func (r *fileReader) read(name string) ociimage.File {
	content, err := os.ReadFile(name)
	r.err = errors.Join(r.err, err)
	return ociimage.File{Mode: 0o755, Content: content}
}
