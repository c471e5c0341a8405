// Package fileperm reads and sets who may use a file: its owner, mode and POSIX ACLs. It follows symlinks.
package fileperm

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// The extended attributes that store POSIX ACLs.
const (
	accessACL  = "system.posix_acl_access"
	defaultACL = "system.posix_acl_default"
)

// ErrNoACLs is returned when a filesystem does not support ACLs.
var ErrNoACLs = errors.New("the filesystem does not support ACLs")

// Permissions say who may use a file, in a form that JSON preserves.
type Permissions struct {
	UID int `json:"uid"`
	GID int `json:"gid"`
	// Mode has the bits of chmod(2). Only a directory has more than those for reading, writing and executing.
	Mode uint32 `json:"mode"`
	// AccessACL and DefaultACL are the values of the extended attributes.
	AccessACL  []byte `json:"accessACL,omitempty"`
	DefaultACL []byte `json:"defaultACL,omitempty"`
}

// IsOnlyOf reports whether the file belongs to that user and group, and has no ACL.
func (p Permissions) IsOnlyOf(uid, gid int) bool {
	return p.UID == uid && p.GID == gid && len(p.AccessACL)+len(p.DefaultACL) == 0
}

// Read returns the permissions of a file, for which [os.Stat] has returned info.
func Read(path string, info fs.FileInfo) (p Permissions, err error) {
	stat := info.Sys().(*syscall.Stat_t)
	p = Permissions{UID: int(stat.Uid), GID: int(stat.Gid), Mode: stat.Mode & 0o777}
	p.AccessACL, err = readACL(path, accessACL)
	if err != nil || !info.IsDir() {
		return p, err
	}
	p.Mode |= stat.Mode & (unix.S_ISGID | unix.S_ISVTX)
	p.DefaultACL, err = readACL(path, defaultACL)
	return p, err
}

// readACL returns nil if the file has no such ACL.
func readACL(path, xattr string) ([]byte, error) {
	size, err := unix.Getxattr(path, xattr, nil)
	if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) {
		return nil, nil
	}
	if err != nil {
		return nil, &fs.PathError{Op: "read the ACL of", Path: path, Err: err}
	}
	acl := make([]byte, size)
	if size, err = unix.Getxattr(path, xattr, acl); err != nil {
		return nil, &fs.PathError{Op: "read the ACL of", Path: path, Err: err}
	}
	return acl[:size], nil
}

// Set gives a file the permissions p. After [ErrNoACLs] the file has its owner and mode, but if p has an access
// ACL, its group has no permissions.
func Set(path string, p Permissions) error {
	if err := os.Chown(path, p.UID, p.GID); err != nil {
		return err
	}
	mode := p.Mode
	if len(p.AccessACL) > 0 {
		// These bits are the ACL's mask, and are set with it. Without the ACL they would apply to the file's group.
		mode &^= unix.S_IRWXG
	}
	if err := unix.Chmod(path, mode); err != nil {
		return &fs.PathError{Op: "chmod", Path: path, Err: err}
	}
	if err := setACL(path, accessACL, p.AccessACL); err != nil {
		return err
	}
	return setACL(path, defaultACL, p.DefaultACL)
}

func setACL(path, xattr string, acl []byte) error {
	if len(acl) == 0 {
		_ = unix.Removexattr(path, xattr) // It fails unless the file has inherited an ACL from its directory.
		return nil
	}
	err := unix.Setxattr(path, xattr, acl, 0)
	if errors.Is(err, unix.ENOTSUP) {
		return ErrNoACLs
	}
	if err != nil {
		return fmt.Errorf("set the ACL of %s: %w", path, err)
	}
	return nil
}
