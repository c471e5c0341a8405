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

// A rootfs holds the files of an image by absolute path.
type rootfs map[string]ociimage.File

var (
	// wanted matches the package files that go into an image: binaries and mke2fs's defaults.
	wanted = regexp.MustCompile(`(?m)^((/usr)?/s?bin/.+|/etc/mke2fs\.conf)$`)
	// library matches a path in the output of ldd.
	library = regexp.MustCompile(`(/\S+) \(0x`)
	// owner matches a package in the output of dpkg-query --search.
	owner = regexp.MustCompile(`(?m)^(\S+): /`)
)

// addPackages adds the binaries of Debian packages installed on this host, and the libraries that
// they load.
func (r rootfs) addPackages(ctx context.Context, packages []string) error {
	listed, err := output(ctx, "dpkg-query", append([]string{"--listfiles"}, packages...)...)
	if err != nil {
		return fmt.Errorf("the tools of this image are taken from the installed Debian packages %s: %w", strings.Join(packages, ", "), err)
	}
	var programs []string
	for _, name := range append(wanted.FindAllString(listed, -1), "/bin/sh", "/sbin") {
		resolved, err := r.addFromHost(name)
		if err != nil {
			return err
		}
		if bytes.HasPrefix(r[resolved].Content, []byte(elf.ELFMAG)) {
			programs = append(programs, resolved)
		}
	}
	loaded, err := output(ctx, "ldd", programs...)
	if err != nil {
		return err
	}
	search := []string{"--search"}
	for _, name := range distinct(library, loaded) {
		resolved, err := r.addFromHost(name)
		if err != nil {
			return err
		}
		search = append(search, "*"+strings.TrimPrefix(resolved, "/usr")) // dpkg may know it under /lib
	}
	owners, err := output(ctx, "dpkg-query", search...)
	if err != nil {
		return err
	}
	return r.addProvenance(ctx, append(distinct(owner, owners), packages...))
}

// addProvenance adds the licences and versions of packages, where vulnerability
// scanners look for them in images that have no package manager.
func (r rootfs) addProvenance(ctx context.Context, packages []string) error {
	for _, qualified := range packages {
		name, _, _ := strings.Cut(qualified, ":")
		status, err := output(ctx, "dpkg-query", "--status", qualified)
		if err != nil {
			return err
		}
		r["/var/lib/dpkg/status.d/"+name] = ociimage.File{Mode: 0o644, Content: []byte(status)}
		// Minimal installations leave /usr/share/doc out.
		if _, err := r.addFromHost("/usr/share/doc/" + name + "/copyright"); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	_, err := r.addFromHost("/etc/os-release")
	return err
}

// addFromHost adds a host file and every symlink that leads to it, and returns its resolved path.
// Set-user-ID bits are cleared.
func (r rootfs) addFromHost(name string) (resolved string, err error) {
	if name == "/" {
		return name, nil
	}
	if _, err := os.Stat(name); err != nil { // fails on a symlink loop
		return "", err
	}
	dir, err := r.addFromHost(path.Dir(name))
	if err != nil {
		return "", err
	}
	name = path.Join(dir, path.Base(name))
	info, err := os.Lstat(name)
	if err != nil || info.IsDir() {
		return name, err
	}
	if info.Mode().IsRegular() {
		content, err := os.ReadFile(name)
		r[name] = ociimage.File{Mode: info.Mode().Perm(), Content: content}
		return name, err
	}
	target, err := os.Readlink(name)
	if err != nil {
		return "", err
	}
	r[name] = ociimage.File{Mode: fs.ModeSymlink | 0o777, Content: []byte(target)}
	if path.IsAbs(target) {
		dir = "/"
	}
	return r.addFromHost(path.Join(dir, target))
}

// addScripts adds the files of scripts below dir, executable.
func (r rootfs) addScripts(dir string, scripts fs.FS) error {
	return fs.WalkDir(scripts, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := fs.ReadFile(scripts, name)
		r[path.Join(dir, name)] = ociimage.File{Mode: 0o755, Content: content}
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

func output(ctx context.Context, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = []string{"LC_ALL=C", "PATH=" + os.Getenv("PATH")} // and no LD_LIBRARY_PATH
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w", program, err)
	}
	return string(out), nil
}
