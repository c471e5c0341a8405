package conformance

import (
	"bytes"
	"context"
	"debug/elf"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

// Binaries holds the paths of the static binaries that the test images are built from.
type Binaries struct {
	Agnhost      string // upstream's multi-purpose test binary
	NoNewPrivs   string // upstream's binary of the nonewprivs image
	DevicePlugin string // upstream's sample device plugin
	Pause        string // Holdfast's demo binary
	Fetch        string // the stand-in for curl and wget
	Busybox      string // the host's busybox
	APIServer    string // upstream's sample API server; cluster suite only
	ControlPlane string // the test control plane, for its etcd; cluster suite only
	// CertDir holds localhost.crt and localhost.key, with which agnhost serves TLS.
	CertDir string
}

// The names under which the tests pull their images.
const (
	testImages   = "registry.k8s.io/e2e-test-images/"
	agnhostImage = testImages + "agnhost:2.66.1"
	busyboxImage = testImages + "busybox:1.37.0-2"
	etcdImage    = "registry.k8s.io/etcd:3.7.0-0"
	dnsImage     = testImages + "glibc-dns-testing:2.1.1"
	nginxImage   = testImages + "nginx:1.27.0-2"
	pauseImage   = "registry.k8s.io/pause:3.10.2"
)

// NodeImages returns the images of the node suite. They have upstream's names and as
// much of upstream's content as the tests use, with busybox as the base distribution.
func NodeImages(ctx context.Context, b Binaries) ([]ociimage.Image, error) {
	images, err := baseImages(ctx, b)
	if err != nil {
		return nil, err
	}
	shells, err := hostFiles(ctx, map[string]string{"/bin/bash": "bash", "/bin/nc": "nc.openbsd"})
	if err != nil {
		return nil, err
	}
	shells["/bin/sh"] = text(0o755, nodeShell)
	images[agnhostImage] = withFiles(images[agnhostImage], shells)
	delete(shells, "/bin/nc") // the tests use the options of busybox's nc in this image
	images[busyboxImage] = withFiles(images[busyboxImage], shells)
	return named(images), nil
}

// nodeShell is /bin/sh in the node suite. It runs busybox's shell, whose messages and memory usage
// the tests expect, except where Debian's build differs from that of upstream's images: it drops
// environment variables whose names are not identifiers, and runs its own nc, which lacks UDP.
const nodeShell = `#!/bin/bash
shell=/bin/busybox
while IFS= read -rd '' variable; do
	[[ ${variable%%=*} == *[^[:alnum:]_]* ]] && shell=/bin/bash
done </proc/self/environ
[[ $* == *'nc '*'-u '* ]] && shell=/bin/bash
exec -a "$0" $shell "$@"
`

// named returns the images with their references and default environment set.
func named(images map[string]ociimage.Image) []ociimage.Image {
	var list []ociimage.Image
	for _, ref := range slices.Sorted(maps.Keys(images)) {
		// Images with equal content share an ID, and the runtime would report any of their names.
		image := withFiles(images[ref], map[string]ociimage.File{"/etc/image": text(0o644, ref+"\n")})
		image.Refs, image.Env = []string{ref}, []string{defaultPath}
		list = append(list, image)
	}
	return list
}

// baseImages returns the images that both suites use, by reference.
func baseImages(ctx context.Context, b Binaries) (map[string]ociimage.Image, error) {
	busybox, err := busyboxFiles(ctx, b)
	if err != nil {
		return nil, err
	}
	agnhost, err := staticBinary(b.Agnhost)
	if err != nil {
		return nil, err
	}
	nnp, err := staticBinary(b.NoNewPrivs)
	if err != nil {
		return nil, err
	}
	nnp.Mode |= fs.ModeSetuid | fs.ModeSetgid
	plugin, err := staticBinary(b.DevicePlugin)
	if err != nil {
		return nil, err
	}
	var cert [2]ociimage.File
	for i, name := range []string{"localhost.crt", "localhost.key"} {
		content, err := os.ReadFile(filepath.Join(b.CertDir, name))
		if err != nil {
			return nil, err
		}
		cert[i] = ociimage.File{Mode: 0o644, Content: content}
	}
	demo, err := staticBinary(b.Pause)
	if err != nil {
		return nil, err
	}
	pause := ociimage.Image{
		Refs:  []string{pauseImage},
		Files: map[string]ociimage.File{"/pause": demo}, Entrypoint: []string{"/pause", "pause"}, Env: []string{defaultPath}, User: "65535:65535",
	}
	private, err := registryFiles("pause", "testing", pause)
	if err != nil {
		return nil, err
	}
	with := func(more map[string]ociimage.File) map[string]ociimage.File {
		files := maps.Clone(busybox)
		maps.Copy(files, more)
		return files
	}
	agnhostFiles := with(map[string]ociimage.File{
		"/agnhost":       agnhost,
		"/agnhost-2":     link("agnhost"),
		"/uploads":       directory(0o755),
		"/localhost.crt": cert[0], "/localhost.key": cert[1],
		"/bin/bash": text(0o755, "#!/bin/sh\nexec /bin/sh \"$@\"\n"),
		"/etc/passwd": text(0o644, passwd+
			"user-defined-in-image:x:1000:1000::/home/user-defined-in-image:/bin/sh\n"),
		"/etc/group": text(0o644, group+
			"user-defined-in-image:x:1000:\ngroup-defined-in-image:x:50000:user-defined-in-image\n"),
	})
	maps.Copy(agnhostFiles, private)
	agnhostBase := ociimage.Image{Files: agnhostFiles, Entrypoint: []string{"/agnhost"}, Cmd: []string{"pause"}}
	shell := ociimage.Image{Files: busybox, Cmd: []string{"sh"}}
	nginx := ociimage.Image{ // the tests need only an HTTP server on port 80
		Files: with(map[string]ociimage.File{"/agnhost": agnhost}), Cmd: []string{"/agnhost", "netexec", "--http-port=80", "--udp-port=-1"},
	}
	nonroot := shell
	nonroot.User = "1234"
	return map[string]ociimage.Image{
		pauseImage: pause, agnhostImage: agnhostBase, busyboxImage: shell, dnsImage: shell,

		testImages + "agnhost:2.55":               agnhostBase,
		nginxImage:                                nginx,
		testImages + "nginx:1.28.0-2":             nginx,
		testImages + "nonewprivs:1.4":             {Files: with(map[string]ociimage.File{"/usr/local/bin/nnp": nnp}), Cmd: []string{"nnp"}},
		testImages + "nonroot:1.5":                nonroot,
		testImages + "sample-device-plugin:1.8.0": {Files: with(map[string]ociimage.File{"/plugin": plugin}), Entrypoint: []string{"/plugin"}},
	}, nil
}

const (
	defaultPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

	passwd = "root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n"
	group  = "root:x:0:\nnobody:x:65534:\n"
	// nmeter stands in for an applet that Debian's busybox lacks. The tests use it only
	// to print the time of day: nmeter -d0 '%3t'.
	nmeter = `#!/bin/sh
now=$EPOCHREALTIME
part=${now#*.}
exec date -u -d @${now%.*} +%T.${part%???}
`
)

// busyboxFiles returns the files of a base image: busybox and a link for each applet.
func busyboxFiles(ctx context.Context, b Binaries) (map[string]ociimage.File, error) {
	busybox, err := staticBinary(b.Busybox)
	if err != nil {
		return nil, err
	}
	fetch, err := staticBinary(b.Fetch)
	if err != nil {
		return nil, err
	}
	names, err := exec.CommandContext(ctx, b.Busybox, "--list").Output()
	if err != nil {
		return nil, fmt.Errorf("list the applets of %s: %w", b.Busybox, err)
	}
	files := map[string]ociimage.File{
		"/bin/busybox": busybox,
		"/bin/nmeter":  text(0o755, nmeter),
		"/bin/wget":    fetch,
		"/bin/curl":    link("wget"),
		"/usr/bin":     link("../bin"),
		"/usr/sbin":    link("../bin"),
		"/sbin":        link("bin"),
		"/root":        directory(0o700),
		"/home":        directory(0o755),
		"/tmp":         directory(0o777 | fs.ModeSticky),
		"/var/tmp":     directory(0o777 | fs.ModeSticky),
		"/etc/passwd":  text(0o644, passwd),
		"/etc/group":   text(0o644, group),
	}
	for name := range strings.FieldsSeq(string(names)) {
		if _, replaced := files["/bin/"+name]; !replaced {
			files["/bin/"+name] = link("busybox")
		}
	}
	return files, nil
}

// staticBinary reads a binary and checks that it is statically linked.
func staticBinary(path string) (ociimage.File, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return ociimage.File{}, err
	}
	parsed, err := elf.NewFile(bytes.NewReader(content))
	if err != nil {
		return ociimage.File{}, fmt.Errorf("parse %s: %w", path, err)
	}
	for _, segment := range parsed.Progs {
		if segment.Type == elf.PT_INTERP {
			return ociimage.File{}, fmt.Errorf("%s is not statically linked", path)
		}
	}
	return ociimage.File{Mode: 0o755, Content: content}, nil
}

func link(to string) ociimage.File {
	return ociimage.File{Mode: fs.ModeSymlink | 0o777, Content: []byte(to)}
}

func directory(mode fs.FileMode) ociimage.File { return ociimage.File{Mode: fs.ModeDir | mode} }

func text(mode fs.FileMode, content string) ociimage.File {
	return ociimage.File{Mode: mode, Content: []byte(content)}
}

// writeImages writes each image to an archive in dir.
func writeImages(dir string, images []ociimage.Image) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for _, image := range images {
		name := image.Refs[0]
		name = strings.ReplaceAll(name[strings.LastIndex(name, "/")+1:], ":", "-")
		if err := writeImage(filepath.Join(dir, name+".tar"), image); err != nil {
			return err
		}
	}
	return nil
}

func writeImage(path string, image ociimage.Image) (err error) {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	_, err = ociimage.Build(f, image)
	return err
}
