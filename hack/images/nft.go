package main

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

// The node reads the host's firewall with nft, and versions before 1.1.2 crash on the sets that later ones have
// written. So the node's image has the nft of a newer Debian release, in a directory of its own with its libraries.
// The other tools stay: a newer mkfs creates filesystems that older kernels cannot mount.
const nftDir = "/opt/nft"

// replaceNFT replaces the nft of an image with that of a tree of Debian packages.
func replaceNFT(ctx context.Context, files map[string]ociimage.File, tree string) error {
	own := rootfs{from: tree, files: map[string]ociimage.File{}}
	libraries := map[string]bool{}
	binary, err := own.add("/usr/sbin/nft")
	if err != nil {
		return err
	}
	if err := own.addLibraries(binary, libraries); err != nil {
		return err
	}
	owners, err := own.owners(ctx, libraries)
	if err != nil {
		return err
	}
	if err := own.addProvenance(ctx, append(owners, "nftables")); err != nil {
		return err
	}

	paths := slices.Sorted(maps.Keys(libraries))
	i := slices.IndexFunc(paths, func(name string) bool { return strings.HasPrefix(path.Base(name), "ld-linux") })
	if i < 0 {
		return fmt.Errorf("the nft in %s has no loader", tree)
	}
	loader := nftDir + paths[i]
	for name, file := range own.files {
		files[nftDir+name] = file
	}
	script := fmt.Sprintf("#!/bin/sh\nexec %s --library-path %s %s \"$@\"\n", loader, path.Dir(loader), nftDir+binary)
	files["/usr/sbin/nft"] = ociimage.File{Mode: 0o755, Content: []byte(script)}
	return nil
}
