package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

// nodePackages are the Debian packages whose tools a node runs, or an operator needs in its shell.
var nodePackages = slices.Concat(diskPackages, []string{"btrfs-progs", "ca-certificates", "iptables", "kmod", "netbase", "nftables"})

// buildNode writes the image of a whole node for each source. Docker loads only archives with one
// architecture, so those of several have it in their name.
func buildNode(ctx context.Context, out io.Writer, sources []source, refs []string, archiveOf func(name string) string) error {
	for _, from := range sources {
		files, err := nodeFiles(ctx, from)
		if err != nil {
			return err
		}
		image := ociimage.Image{
			Refs:       refs,
			Arch:       from.arch,
			Files:      files,
			Entrypoint: []string{"/usr/bin/holdfast"},
			Cmd:        []string{"up"},
			Env:        []string{searchPath, "HOLDFAST_MANIFEST_DIR=/manifests", "HOLDFAST_BIND_ADDRESS=0.0.0.0"},
			Volumes:    []string{"/var/lib/holdfast"},
			Ports:      []string{"6443/tcp"},
			Healthcheck: &v1.HealthConfig{
				Test:        []string{"CMD", "/usr/bin/holdfast", "status", "--ready"},
				Interval:    time.Minute,
				Timeout:     20 * time.Second,
				StartPeriod: 2 * time.Minute,
				Retries:     3,
			},
		}

		archive := archiveOf("node")
		if from.root != "/" {
			archive = archiveOf("node-" + from.arch)
		}
		if err := writeArchive(archive, image.Refs[0], []ociimage.Image{image}); err != nil {
			return err
		}
		fmt.Fprintf(out, "Built %s as %s\n", archive, image.Refs[0])
	}
	return nil
}

func nodeFiles(ctx context.Context, from source) (map[string]ociimage.File, error) {
	files := baseFiles()
	files["/root"] = ociimage.File{Mode: fs.ModeDir | 0o700}
	files["/etc/passwd"] = ociimage.File{Mode: 0o644, Content: []byte("root:x:0:0::/root:/bin/bash\nnobody:x:65534:65534::/:/bin/false\n")}
	files["/etc/localtime"] = ociimage.File{Mode: 0o644, Content: utcZone()} // many pods mount it
	files["/var/tmp"] = files["/tmp"]
	files["/var/run"] = symlink("../run")
	files["/var/log"] = ociimage.File{Mode: fs.ModeDir | 0o755}
	files["/var/lib/holdfast"] = ociimage.File{Mode: fs.ModeDir | 0o755}
	files["/usr/bin/kubectl"] = symlink("holdfast")
	for to, source := range map[string]string{
		"/usr/bin/holdfast":               filepath.Join(from.bin, "holdfast"),
		"/usr/libexec/holdfast":           filepath.Join(from.bin, "runtime"),
		"/usr/share/holdfast/examples":    "examples",
		"/usr/share/doc/holdfast/LICENSE": "LICENSE",
	} {
		if err := addTree(files, to, source); err != nil {
			return nil, err
		}
	}

	tools := rootfs{from: from.root, files: files}
	if err := tools.addPackages(ctx, nodePackages, nodeTools); err != nil {
		return nil, err
	}
	// "make" unpacks that tree on Debian. On another host, the image has the host's nft.
	if _, err := os.Stat(filepath.Join(from.bin, "_nft")); err == nil {
		if err := replaceNFT(ctx, files, filepath.Join(from.bin, "_nft")); err != nil {
			return nil, fmt.Errorf("add a newer nft: %w", err)
		}
	}
	// The scripts of the packages would create the rest.
	for _, name := range []string{"iptables", "iptables-save", "iptables-restore", "ip6tables", "ip6tables-save", "ip6tables-restore"} {
		files["/usr/sbin/"+name] = symlink("xtables-nft-multi")
	}
	bundle, err := certificateBundle(from.root)
	files["/etc/ssl/certs/ca-certificates.crt"] = ociimage.File{Mode: 0o644, Content: bundle}
	return files, err
}

// utcZone returns the time zone UTC in the format of RFC 8536, version 1.
func utcZone() []byte {
	const name = "UTC\x00"
	header := append([]byte("TZif"), make([]byte, 16)...)
	// There are no indicators, leap seconds or transitions. There is one local time type, and its name.
	for _, count := range []uint32{0, 0, 0, 0, 1, uint32(len(name))} {
		header = binary.BigEndian.AppendUint32(header, count)
	}
	localTime := make([]byte, 6) // no offset, no daylight saving time, and the first name
	return slices.Concat(header, localTime, []byte(name))
}

func symlink(target string) ociimage.File {
	return ociimage.File{Mode: fs.ModeSymlink | 0o777, Content: []byte(target)}
}

// addTree adds a file, or the files below a directory.
func addTree(files map[string]ociimage.File, to, from string) error {
	from, err := filepath.EvalSymlinks(from)
	if err != nil {
		return err
	}
	return filepath.Walk(from, func(name string, info fs.FileInfo, err error) error {
		if err != nil || info.IsDir() {
			return err
		}
		file := ociimage.File{Mode: 0o644}
		if info.Mode()&0o100 != 0 {
			file.Mode = 0o755
		}
		file.Content, err = os.ReadFile(name)
		files[path.Join(to, name[len(from):])] = file
		return err
	})
}

// certificateBundle returns Debian's root certificates, without any that the host has added.
func certificateBundle(root string) ([]byte, error) {
	names, err := filepath.Glob(filepath.Join(root, "usr/share/ca-certificates/mozilla/*.crt"))
	if err != nil {
		return nil, err
	}
	var bundle []byte
	for _, name := range names {
		certificate, err := os.ReadFile(name)
		if err != nil {
			return nil, err
		}
		bundle = append(bundle, certificate...)
	}
	return bundle, nil
}
