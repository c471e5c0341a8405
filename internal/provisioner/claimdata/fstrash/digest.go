package fstrash

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// Digest summarizes the names, owners and modes in a tree, and the sizes and modification times of its files. It
// reads no content. The result survives a rename of dir, a remount and an SELinux relabeling.
func Digest(dir string) (string, error) {
	sum := sha256.New()
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		fmt.Fprintf(sum, "\n%q %o", strings.TrimPrefix(path, dir), uint32(info.Mode()))
		if stat, ok := info.Sys().(*syscall.Stat_t); ok {
			fmt.Fprintf(sum, " %d %d", stat.Uid, stat.Gid)
		}

		if info.Mode().IsRegular() {
			fmt.Fprintf(sum, " %d %d", info.Size(), info.ModTime().UnixNano())
		}
		if info.Mode().Type() != fs.ModeSymlink {
			return nil
		}
		target, err := os.Readlink(path)
		fmt.Fprintf(sum, " %q", target)
		return err
	})
	if err != nil {
		return "", err
	}
	return hex.EncodeToString(sum.Sum(nil)), nil
}
