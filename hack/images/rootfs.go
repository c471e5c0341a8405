package main

import (
	"bytes"
	"context"
	"debug/elf"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

// A rootfs collects the files of an image from a tree of Debian packages. It runs none of the
// tree's binaries, which may be for another architecture.
type rootfs struct {
	from  string                   // the tree
	files map[string]ociimage.File // by absolute path
}

var (
	// wanted matches the package files that go into an image: binaries, the extensions of iptables, and
	// the files that those read.
	wanted = regexp.MustCompile(`(?m)^((/usr)?/s?bin/.+|/usr/lib/[^/]+/xtables/.+\.so|/etc/(mke2fs\.conf|protocols|services))$`)
	// owner matches a package in the output of dpkg-query --search.
	owner = regexp.MustCompile(`(?m)^(\S+): /`)

	// triplets names the directory of an architecture's libraries.
	triplets = map[elf.Machine]string{elf.EM_X86_64: "x86_64-linux-gnu", elf.EM_AARCH64: "aarch64-linux-gnu", elf.EM_ARM: "arm-linux-gnueabihf"}
)

// addPackages adds the binaries of packages, and the libraries that they load. It fails unless
// tools are among them.
func (r rootfs) addPackages(ctx context.Context, packages, tools []string) error {
	listed, err := r.query(ctx, append([]string{"--listfiles"}, packages...)...)
	if err != nil {
		return fmt.Errorf("the tools of this image are taken from the installed Debian packages %s: %w", strings.Join(packages, ", "), err)
	}
	libraries := map[string]bool{}
	for _, name := range append(wanted.FindAllString(listed, -1), "/bin/sh", "/sbin") {
		resolved, err := r.add(name)
		if err == nil {
			err = r.addLibraries(resolved, libraries)
		}
		if err != nil {
			return fmt.Errorf("add %s: %w", name, err)
		}
	}
	if err := checkTools(r.files, tools); err != nil {
		return err
	}
	// This link is an alternative, which no package contains.
	r.files["/usr/bin/awk"] = ociimage.File{Mode: fs.ModeSymlink | 0o777, Content: []byte("mawk")}

	owners, err := r.owners(ctx, libraries)
	if err != nil {
		return err
	}
	return r.addProvenance(ctx, append(owners, packages...))
}

// owners returns the packages that contain the libraries.
func (r rootfs) owners(ctx context.Context, libraries map[string]bool) ([]string, error) {
	if len(libraries) == 0 {
		return nil, nil
	}
	search := []string{"--search"}
	for name := range libraries {
		search = append(search, "*"+strings.TrimPrefix(name, "/usr")) // dpkg may know it under /lib
	}
	found, err := r.query(ctx, search...)
	return distinct(owner, found), err
}

// addLibraries adds the loader and the libraries that an added file needs, recursively, and records
// their resolved paths in added.
func (r rootfs) addLibraries(name string, added map[string]bool) error {
	content := r.files[name].Content
	if !bytes.HasPrefix(content, []byte(elf.ELFMAG)) {
		return nil
	}
	file, err := elf.NewFile(bytes.NewReader(content))
	if err != nil {
		return err
	}
	needed, err := file.ImportedLibraries()
	if err != nil {
		return err
	}
	for _, p := range file.Progs {
		if p.Type == elf.PT_INTERP {
			needed = append(needed, string(content[p.Off:p.Off+p.Filesz-1]))
		}
	}
	for _, library := range needed {
		resolved, err := r.addLibrary(library, triplets[file.Machine])
		if err == nil && !added[resolved] {
			added[resolved] = true
			err = r.addLibraries(resolved, added)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// addLibrary adds a library from the loader's default directories, and returns its resolved path.
func (r rootfs) addLibrary(name, triplet string) (string, error) {
	if path.IsAbs(name) {
		return r.add(name)
	}
	resolved, err := r.add(path.Join("/lib", triplet, name))
	if errors.Is(err, fs.ErrNotExist) {
		return r.add(path.Join("/usr/lib", triplet, name))
	}
	return resolved, err
}

// addProvenance adds the licences and versions of packages, where vulnerability
// scanners look for them in images that have no package manager.
func (r rootfs) addProvenance(ctx context.Context, packages []string) error {
	for _, qualified := range packages {
		name, _, _ := strings.Cut(qualified, ":")
		status, err := r.query(ctx, "--status", qualified)
		if err != nil {
			return err
		}
		r.files["/var/lib/dpkg/status.d/"+name] = ociimage.File{Mode: 0o644, Content: []byte(status)}
		// Minimal installations leave /usr/share/doc out.
		if _, err := r.add("/usr/share/doc/" + name + "/copyright"); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	_, err := r.add("/etc/os-release")
	return err
}

// add adds a file of the tree and every symlink that leads to it, and returns its resolved path.
// Set-user-ID bits are cleared.
func (r rootfs) add(name string) (resolved string, err error) {
	if name == "/" {
		return name, nil
	}
	dir, err := r.add(path.Dir(name))
	if err != nil {
		return "", err
	}
	name = path.Join(dir, path.Base(name))
	info, err := os.Lstat(path.Join(r.from, name))
	if err != nil || info.IsDir() {
		return name, err
	}
	if info.Mode().IsRegular() {
		content, err := os.ReadFile(path.Join(r.from, name))
		r.files[name] = ociimage.File{Mode: info.Mode().Perm(), Content: content}
		return name, err
	}
	target, err := os.Readlink(path.Join(r.from, name))
	if err != nil {
		return "", err
	}
	r.files[name] = ociimage.File{Mode: fs.ModeSymlink | 0o777, Content: []byte(target)}
	if path.IsAbs(target) {
		dir = "/"
	}
	return r.add(path.Join(dir, target))
}

// addScripts adds the files of scripts below dir, executable.
func (r rootfs) addScripts(dir string, scripts fs.FS) error {
	return fs.WalkDir(scripts, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := fs.ReadFile(scripts, name)
		r.files[path.Join(dir, name)] = ociimage.File{Mode: 0o755, Content: content}
		return err
	})
}

// distinct returns the matches of a pattern's group in text, sorted and deduplicated.
func distinct(pattern *regexp.Regexp, text string) []string {
	var all []string
	for _, match := range pattern.FindAllStringSubmatch(text, -1) {
		all = append(all, match[1])
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// query runs dpkg-query on the tree.
func (r rootfs) query(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "dpkg-query", append([]string{"--admindir", path.Join(r.from, "var/lib/dpkg")}, args...)...)
	cmd.Env = []string{"LC_ALL=C"}
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("dpkg-query: %w", err)
	}
	return string(out), nil
}
