package diskusage

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/internal/linux/procread"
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

// DeletedFiles returns the deleted files that processes have open or mapped, which no walk finds. A
// file appears once for each reference. Files without a mount, such as memfds, are omitted, and so
// are all files before Linux 5.8. It contacts no file server.
//
// The result is a lower bound. It omits the processes that cannot be read, and the search ends when ctx is done.
func DeletedFiles(ctx context.Context, pids ...int) []DeletedFile {
	var all []DeletedFile
	for _, pid := range pids {
		all = append(all, deletedFilesOf(ctx, procDir(pid))...)
	}
	return all
}

// deletedFilesOf searches the process whose directory in /proc is dir.
func deletedFilesOf(ctx context.Context, dir string) (all []DeletedFile) {
	var mounts map[uint64]*mountinfo.Info
	for link := range deletedLinks(ctx, dir) {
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
		if mounts == nil {
			if mounts, err = mountsOf(dir); err != nil {
				break
			}
		}
		if m := mounts[s.Mnt_id]; m != nil {
			id := FileID{device: unix.Mkdev(s.Dev_major, s.Dev_minor), inode: s.Ino, born: s.Btime}
			all = append(all, DeletedFile{ID: id, Mount: mountOf(m), Bytes: s.Blocks * blockSize})
		}
	}
	return all
}

// deletedLinks yields the links in a process's fd and map_files directories that may be of deleted files.
func deletedLinks(ctx context.Context, dir string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for d, err := range procread.Descriptors(dir) {
			if err != nil || ctx.Err() != nil {
				return
			}
			mayBeDeleted := d.TooLong || strings.HasSuffix(d.Target, deletedSuffix)
			if mayBeDeleted && !yield(dir+"fd/"+d.Name) {
				return
			}
		}

		maps, err := os.Open(dir + "maps")
		if err != nil {
			return
		}
		defer maps.Close()
		for name := range deletedMappings(ctx, maps) {
			if !yield(dir + "map_files/" + name) {
				return
			}
		}
	}
}

// deletedMappings yields the names in /proc/PID/map_files of the files in /proc/PID/maps that may be
// deleted. That includes the file of each line that is too long for the buffer.
func deletedMappings(ctx context.Context, maps io.Reader) iter.Seq[string] {
	return func(yield func(string) bool) {
		lines := bufio.NewReader(maps)
		for startsLine := true; ctx.Err() == nil; {
			part, err := lines.ReadSlice('\n')
			isClipped := errors.Is(err, bufio.ErrBufferFull)
			if err != nil && !isClipped {
				return
			}
			if startsLine && (isClipped || bytes.HasSuffix(part, []byte(deletedSuffix+"\n"))) {
				if name, ok := mappingName(part); ok && !yield(name) {
					return
				}
			}
			startsLine = !isClipped
		}
	}
}

// mappingName returns the name in /proc/PID/map_files for the beginning of a line of /proc/PID/maps.
func mappingName(line []byte) (name string, ok bool) {
	addresses, _, _ := bytes.Cut(line, []byte(" "))
	from, to, _ := strings.Cut(string(addresses), "-")
	start, startErr := strconv.ParseUint(from, 16, 64)
	end, endErr := strconv.ParseUint(to, 16, 64)
	return fmt.Sprintf("%x-%x", start, end), startErr == nil && endErr == nil // without the leading zeros
}

// RootMount returns the mount at a process's root directory.
func RootMount(pid int) (Mount, error) {
	isRoot := func(m *mountinfo.Info) (skip, stop bool) { return m.Mountpoint != "/", m.Mountpoint == "/" }
	mounts, err := mounttable.ReadFile(procDir(pid)+"mountinfo", isRoot)
	if err != nil {
		return Mount{}, err
	}
	if len(mounts) == 0 {
		return Mount{}, fmt.Errorf("the root directory of process %d is not a mount point", pid)
	}
	return mountOf(mounts[0]), nil
}

// mountsOf returns the mounts that a process sees, by ID.
func mountsOf(dir string) (map[uint64]*mountinfo.Info, error) {
	list, err := mounttable.ReadFile(dir+"mountinfo", nil)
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
