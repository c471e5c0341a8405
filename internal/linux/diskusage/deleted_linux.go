package diskusage

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// deletedSuffix ends the path that /proc shows for a file that was unlinked.
const deletedSuffix = " (deleted)"

// A Mount identifies a directory of a filesystem, wherever it is mounted.
type Mount struct {
	Major, Minor int
	Type         string // such as ext4
	Root         string // the directory's path in the filesystem
}

// A FileID identifies a file even if its inode number is reused, provided that the filesystem
// records birth times.
type FileID struct {
	device, inode uint64
	born          unix.StatxTimestamp
}

// A DeletedFile is a regular file without any name.
type DeletedFile struct {
	ID    FileID
	Mount Mount  // the mount through which the file was opened
	Bytes uint64 // allocated blocks
}

// DeletedFiles returns the deleted files that a process has open or mapped, which no walk finds. A
// file appears once for each reference. Files without a mount, such as memfds, are omitted, and so
// are all files before Linux 5.8. It contacts no file server.
func DeletedFiles(ctx context.Context, pid int) ([]DeletedFile, error) {
	dir := procDir(pid)
	links, err := deletedDescriptors(ctx, dir)
	if err != nil {
		return nil, err
	}
	maps, err := os.ReadFile(dir + "maps")
	if err != nil {
		return nil, err
	}

	for _, name := range deletedMappings(string(maps)) {
		links = append(links, dir+"map_files/"+name)
	}
	if len(links) == 0 {
		return nil, nil
	}

	mounts, err := mountsOf(pid)
	if err != nil {
		return nil, err
	}
	var all []DeletedFile
	for _, link := range links {
		var s unix.Statx_t
		err := unix.Statx(unix.AT_FDCWD, link, unix.AT_STATX_DONT_SYNC, unix.STATX_BASIC_STATS|unix.STATX_BTIME|unix.STATX_MNT_ID, &s)
		if err != nil {
			continue // The file may have been closed meanwhile.
		}
		hasMountID := s.Mask&unix.STATX_MNT_ID != 0
		hasAnotherName := s.Nlink > 0
		isRegular := s.Mode&unix.S_IFMT == unix.S_IFREG
		if !hasMountID || hasAnotherName || !isRegular {
			continue
		}
		if m := mounts[s.Mnt_id]; m != nil {
			id := FileID{device: unix.Mkdev(s.Dev_major, s.Dev_minor), inode: s.Ino, born: s.Btime}
			all = append(all, DeletedFile{ID: id, Mount: mountOf(m), Bytes: s.Blocks * blockSize})
		}
	}
	return all, nil
}

// deletedDescriptors returns the links in a process's fd directory that may be of deleted files.
func deletedDescriptors(ctx context.Context, dir string) (links []string, err error) {
	fds, err := os.Open(dir + "fd")
	if err != nil {
		return nil, err
	}
	defer fds.Close()
	names, err := fds.Readdirnames(-1)
	if err != nil {
		return nil, err
	}

	target := make([]byte, unix.PathMax)
	for _, name := range names {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		n, err := unix.Readlinkat(int(fds.Fd()), name, target)
		isTooLongToRead := errors.Is(err, unix.ENAMETOOLONG)
		isDeleted := err == nil && strings.HasSuffix(string(target[:n]), deletedSuffix)
		if isDeleted || isTooLongToRead {
			links = append(links, dir+"fd/"+name)
		}
	}
	return links, nil
}

// deletedMappings returns the names in /proc/PID/map_files of the deleted files in /proc/PID/maps.
func deletedMappings(maps string) (names []string) {
	for line := range strings.Lines(maps) {
		if !strings.HasSuffix(line, deletedSuffix+"\n") {
			continue
		}
		addresses, _, _ := strings.Cut(line, " ")
		from, to, _ := strings.Cut(addresses, "-")
		start, startErr := strconv.ParseUint(from, 16, 64)
		end, endErr := strconv.ParseUint(to, 16, 64)
		if startErr == nil && endErr == nil {
			names = append(names, fmt.Sprintf("%x-%x", start, end)) // without the leading zeros
		}
	}
	return names
}

// RootMount returns the mount at a process's root directory.
func RootMount(pid int) (Mount, error) {
	mounts, err := mountsOf(pid)
	if err != nil {
		return Mount{}, err
	}
	for _, m := range mounts {
		if m.Mountpoint == "/" {
			return mountOf(m), nil
		}
	}
	return Mount{}, fmt.Errorf("the root directory of process %d is not a mount point", pid)
}

// mountsOf returns the mounts that a process sees, by ID.
func mountsOf(pid int) (map[uint64]*mountinfo.Info, error) {
	list, err := mounttable.ReadFile(procDir(pid)+"mountinfo", nil)
	if err != nil {
		return nil, err
	}
	mounts := make(map[uint64]*mountinfo.Info, len(list))
	for _, m := range list {
		mounts[uint64(m.ID)] = m
	}
	return mounts, nil
}

func mountOf(m *mountinfo.Info) Mount { return Mount{m.Major, m.Minor, m.FSType, m.Root} }

func procDir(pid int) string { return "/proc/" + strconv.Itoa(pid) + "/" }
