package qgroup

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Constants from linux/btrfs.h that golang.org/x/sys/unix lacks.
const (
	getFSInfo     = 0x8400941f // BTRFS_IOC_FS_INFO
	getSubvolInfo = 0x81f8943c // BTRFS_IOC_GET_SUBVOL_INFO
	createSubvol  = 0x5000940e // BTRFS_IOC_SUBVOL_CREATE
	limitGroup    = 0x8030942b // BTRFS_IOC_QGROUP_LIMIT
	rootInode     = 256        // BTRFS_FIRST_FREE_OBJECTID, the inode of every subvolume's root

	limitReferenced = 1 // BTRFS_QGROUP_LIMIT_MAX_RFER
)

// fsInfo is struct btrfs_ioctl_fs_info_args.
type fsInfo struct {
	_  [2]uint64
	id [16]byte
	_  [992]byte
}

// subvolInfo is struct btrfs_ioctl_get_subvol_info_args.
type subvolInfo struct {
	id uint64
	_  [496]byte
}

// volumeArgs is struct btrfs_ioctl_vol_args.
type volumeArgs struct {
	_    int64
	name [4088]byte
}

// limitArgs is struct btrfs_ioctl_qgroup_limit_args.
type limitArgs struct {
	_                    uint64 // the group; 0 is that of the open subvolume
	flags, maxReferenced uint64
	_                    [3]uint64
}

// openDir opens a directory, or returns ErrNone if it is not on btrfs.
func openDir(dir string) (*os.File, error) {
	f, err := os.OpenFile(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NONBLOCK, 0)
	if errors.Is(err, unix.ENOTDIR) {
		return nil, ErrNone
	}
	if err != nil {
		return nil, err
	}

	var disk unix.Statfs_t
	if err := unix.Fstatfs(int(f.Fd()), &disk); err != nil {
		f.Close()
		return nil, fmt.Errorf("statfs: %w", err)
	}
	if uint32(disk.Type) != unix.BTRFS_SUPER_MAGIC {
		f.Close()
		return nil, ErrNone
	}
	return f, nil
}

// openSubvolume opens the root of a subvolume, or returns ErrNone.
func openSubvolume(dir string) (*os.File, error) {
	f, err := openDir(dir)
	if err != nil {
		return nil, err
	}
	var file unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &file); err != nil {
		f.Close()
		return nil, fmt.Errorf("stat: %w", err)
	}
	if file.Ino != rootInode {
		f.Close()
		return nil, ErrNone
	}
	return f, nil
}

func create(dir string, limit uint64) error {
	parent, err := openDir(filepath.Dir(dir))
	if err != nil {
		return err
	}
	defer parent.Close()
	var args volumeArgs
	copy(args.name[:len(args.name)-1], filepath.Base(dir))
	if err := ioctl(parent, createSubvol, unsafe.Pointer(&args)); err != nil {
		return err
	}
	if err := setLimit(dir, limit); err != nil {
		return errors.Join(err, os.Remove(dir))
	}
	return nil
}

func setLimit(dir string, limit uint64) error {
	f, err := openSubvolume(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	args := limitArgs{flags: limitReferenced, maxReferenced: limit}
	if limit == 0 {
		args.maxReferenced = math.MaxUint64 // the kernel's value for unlimited
	}

	err = ioctl(f, limitGroup, unsafe.Pointer(&args))
	if errors.Is(err, unix.ENOTCONN) {
		return ErrNone // quotas are not enabled
	}
	if err != nil {
		return err
	}
	// A limit is written with the next transaction, which fsync does not commit.
	return os.NewSyscallError("syncfs", unix.Syncfs(int(f.Fd())))
}

func read(dir string) (Usage, error) {
	f, err := openSubvolume(dir)
	if err != nil {
		return Usage{}, err
	}
	defer f.Close()
	var filesystem fsInfo
	var subvolume subvolInfo
	if err := ioctl(f, getFSInfo, unsafe.Pointer(&filesystem)); err != nil {
		return Usage{}, err
	}
	if err := ioctl(f, getSubvolInfo, unsafe.Pointer(&subvolume)); err != nil {
		return Usage{}, err
	}

	groups, err := os.OpenRoot(filepath.Join("/sys/fs/btrfs", formatID(filesystem.id), "qgroups"))
	if errors.Is(err, fs.ErrNotExist) {
		return Usage{}, ErrNone // quotas were never enabled
	}
	if err != nil {
		return Usage{}, err
	}
	defer func() { _ = groups.Close() }() // read-only
	return readGroup(groups.FS(), subvolume.id)
}

func ioctl(f *os.File, request uintptr, into unsafe.Pointer) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), request, uintptr(into)); errno != 0 {
		return os.NewSyscallError("ioctl", errno)
	}
	return nil
}

// formatID formats a filesystem UUID.
func formatID(id [16]byte) string {
	s := hex.EncodeToString(id[:])
	return s[:8] + "-" + s[8:12] + "-" + s[12:16] + "-" + s[16:20] + "-" + s[20:]
}

// readGroup reads a subvolume's quota group from the qgroups directory in sysfs.
func readGroup(groups fs.FS, subvolume uint64) (Usage, error) {
	// Older kernels lack this file; assume that the accounting is consistent.
	if inconsistent, err := number(groups, "inconsistent"); err == nil && inconsistent != 0 {
		return Usage{}, ErrNone
	}
	group := "0_" + strconv.FormatUint(subvolume, 10) + "/"
	referenced, err := number(groups, group+"referenced")
	if errors.Is(err, fs.ErrNotExist) {
		return Usage{}, ErrNone
	}
	if err != nil {
		return Usage{}, err
	}

	// Written data counts as reserved until it is flushed, and as referenced afterwards.
	reserved, err := number(groups, group+"rsv_data")
	if err != nil {
		return Usage{}, err
	}
	used := Usage{Bytes: referenced + reserved}
	flags, err := number(groups, group+"limit_flags")
	if err != nil {
		return Usage{}, err
	}
	if flags&limitReferenced != 0 {
		used.Limit, err = number(groups, group+"max_referenced")
	}
	return used, err
}

func number(groups fs.FS, name string) (uint64, error) {
	data, err := fs.ReadFile(groups, name)
	if err != nil {
		return 0, err
	}
	n, err := strconv.ParseUint(string(bytes.TrimSpace(data)), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", name, err)
	}
	return n, nil
}
