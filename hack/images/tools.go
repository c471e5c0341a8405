package main

import (
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

// diskTools are the binaries that the provisioner and its scripts run, and those that the cleaner
// scripts of users commonly run.
var diskTools = strings.Fields(`
	bash blkdiscard blkid cat cmp cp dd dirname e2fsck find grep gzip head ionice mawk mke2fs mkfs.ext2 mkfs.ext3 mkfs.ext4
	mkfs.xfs mount resize2fs rm sed sh shred sync tar tr umount wc wipefs`)

// nodeTools are the binaries that a node runs, itself or through Kubernetes' mount-utils.
var nodeTools = slices.Concat(diskTools, strings.Fields(`
	btrfs false fsck fsck.ext4 mkfs.btrfs modprobe nft xfs_growfs xtables-nft-multi`))

// checkTools returns an error that names the tools that are not in an image's PATH. A tool can be
// missing although its package is installed, because distributions move tools between packages.
func checkTools(files map[string]ociimage.File, tools []string) error {
	dirs := filepath.SplitList(strings.TrimPrefix(searchPath, "PATH="))
	var missing []string
	for _, tool := range tools {
		found := slices.ContainsFunc(dirs, func(dir string) bool {
			_, ok := files[path.Join(dir, tool)]
			return ok
		})
		if !found {
			missing = append(missing, tool)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("the image would have no %s, because this distribution's packages differ from Debian's: build it on Debian 12 or 13, for example in the container image golang",
		strings.Join(missing, ", "))
}
