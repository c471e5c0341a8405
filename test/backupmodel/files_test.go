package backupmodel

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

const (
	trashName  = ".holdfast-trash"
	accessACL  = "system.posix_acl_access"
	defaultACL = "system.posix_acl_default"
)

// write gives each of the items the files of a new generation.
func (h *host) write(items []*item) {
	h.generation++
	for _, it := range items {
		switch {
		case it.kind == symlink || it.path == "":
		case it.kind == manifest:
			h.mkdir(filepath.Dir(it.path))
			hidden := filepath.Join(filepath.Dir(it.path), ".new") // A running node must not read half of it.
			h.must(os.WriteFile(hidden, []byte(it.app.manifestText()), 0o644))
			h.must(os.Rename(hidden, it.path))
		case it.isFile:
			h.writeFile(it, it.path)
		default:
			h.writeDirectory(it)
		}
	}
}

// writeFile overwrites a file in place, as a database does, with a text and an ACL that no other file has.
func (h *host) writeFile(it *item, path string) {
	h.mkdir(filepath.Dir(path))
	text := fmt.Sprintf("file: %q\ngeneration: %d\n", path, h.generation)
	h.must(os.WriteFile(path, []byte(text), 0o600))
	h.must(os.Chown(path, it.app.uid, it.app.uid))
	h.must(unix.Setxattr(path, accessACL, readableBy(2000+h.generation), 0))
}

// writeDirectory overwrites two files, and rotates a log. The log of the owner's directory may also stay or only be
// deleted, so that the backup still has all of its names.
func (h *host) writeDirectory(it *item) {
	h.mkdir(it.path)
	h.must(os.Chown(it.path, it.app.uid, it.app.uid))
	h.must(os.Chmod(it.path, 0o750))
	if it.startsEmpty {
		return
	}
	logs := it.path + "/logs"
	h.mkdir(it.path + "/unused")
	h.mkdir(logs)
	h.must(unix.Setxattr(logs, defaultACL, readableBy(3000), 0))
	h.writeFile(it, it.path+"/latest")
	h.writeFile(it, it.path+"/settings.yaml")

	old, err := filepath.Glob(logs + "/*")
	h.must(err)
	mayNotGrow := it.kind == plain && len(old) > 0 && !isGitDir(it)
	if mayNotGrow && h.chance(0.3) {
		return
	}
	for _, file := range old {
		h.must(os.Remove(file))
	}
	if mayNotGrow && h.chance(0.5) {
		return
	}

	log := fmt.Sprint(logs, "/log-", h.generation)
	h.writeFile(it, log)
	if it.kind == volume {
		h.must(os.Link(log, logs+"/hard-link"))
		h.must(os.Symlink(filepath.Base(log), logs+"/symlink"))
	}
	if it.importer != nil { // It is written first, because it is the outer directory.
		h.must(os.Link(log, it.importer.path+"/logs/imported"))
	}
}

func isGitDir(it *item) bool { return filepath.Base(it.path) == ".git" }

// readableBy returns an ACL, in the format of the kernel, that gives the owner all permissions and lets a user read.
func readableBy(uid int) []byte {
	const version, owner, user, group, mask, other, noID = 2, 0x01, 0x02, 0x04, 0x10, 0x20, 1<<32 - 1
	acl := binary.LittleEndian.AppendUint32(nil, version)
	for _, entry := range [][3]uint32{{owner, 7, noID}, {user, 4, uint32(uid)}, {group, 0, noID}, {mask, 4, noID}, {other, 0, noID}} {
		acl = binary.LittleEndian.AppendUint16(acl, uint16(entry[0]))
		acl = binary.LittleEndian.AppendUint16(acl, uint16(entry[1]))
		acl = binary.LittleEndian.AppendUint32(acl, entry[2])
	}
	return acl
}

// lose removes an item, or empties its directory.
func (h *host) lose(it *item) {
	isMountPoint := slices.ContainsFunc(h.mountPoints, func(dir string) bool { return h.direct(dir) == it.path })
	if it.isFile || !it.isClaim() && !it.isLinked && !isMountPoint && h.chance(0.5) {
		h.logf("removing %v", it)
		h.must(os.RemoveAll(it.path))
		return
	}

	h.logf("emptying %v", it)
	entries, err := os.ReadDir(it.path)
	h.must(err)
	for _, e := range entries {
		if !isOfFilesystem(e.Name()) {
			h.must(os.RemoveAll(filepath.Join(it.path, e.Name())))
		}
	}
}

// isOfFilesystem reports whether a name at the top of a filesystem is no data.
func isOfFilesystem(name string) bool { return name == "lost+found" || name == trashName }

// A file is all that a backup preserves of a file, a directory or a symlink, apart from its time.
type file struct {
	Mode     string
	UID, GID uint32
	ACLs     string
	Content  string // or the target of a symlink

	id fileID
}

type fileID struct{ device, inode uint64 }

func (f file) isDir() bool     { return f.Mode[0] == 'd' }
func (f file) isRegular() bool { return strings.HasPrefix(f.Mode, "-") }

// A tree has files by their paths.
type tree map[string]file

// scan returns the files of the host. Of the node's root directory, it has only the manifests and the data of claims.
func (h *host) scan() tree {
	return h.walk(func(path string) bool {
		isNodes := fspath.Below(path, h.root) && !fspath.Within(path, h.root+"/manifests") &&
			!slices.ContainsFunc(h.items, func(it *item) bool {
				return it.path != "" && (fspath.Within(path, it.path) || fspath.Within(it.path, path))
			})
		return isNodes || isOfFilesystem(filepath.Base(path))
	})
}

// contents returns the contents of the regular files, wherever the owner could find them: in the trash too.
func (h *host) contents() map[string]bool {
	found := map[string]bool{}
	for _, f := range h.walk(func(path string) bool {
		return fspath.Below(path, h.root) && slices.Contains([]string{"containerd", "kubelet", "etcd", "backup-cache"}, filepath.Base(path))
	}) {
		found[f.Content] = true
	}
	return found
}

func (h *host) walk(skip func(path string) bool) tree {
	files := tree{}
	h.must(filepath.WalkDir(h.top, func(path string, d fs.DirEntry, err error) error {
		isSecondView := err == nil && d.IsDir() && h.direct(path) != path
		switch {
		case err != nil:
		case !skip(path) && !isSecondView:
			err = files.read(path)
		case d.IsDir():
			return fs.SkipDir
		}
		if errors.Is(err, fs.ErrNotExist) { // It was a temporary file of a running node.
			return nil
		}
		return err
	}))
	return files
}

func (t tree) read(path string) error {
	info, err := os.Lstat(path)
	if err != nil {
		return err
	}
	stat, _ := info.Sys().(*syscall.Stat_t)
	f := file{Mode: info.Mode().String(), UID: stat.Uid, GID: stat.Gid, id: fileID{stat.Dev, stat.Ino}}
	for _, name := range []string{accessACL, defaultACL} {
		var acl [256]byte
		if n, err := unix.Lgetxattr(path, name, acl[:]); err == nil {
			f.ACLs += fmt.Sprintf("%s=%x ", name, acl[:n])
		}
	}

	switch {
	case info.Mode().IsRegular():
		var content []byte
		content, err = os.ReadFile(path)
		f.Content = string(content)
	case info.Mode().Type() == fs.ModeSymlink:
		f.Content, err = os.Readlink(path)
	}
	if err == nil {
		t[path] = f
	}
	return err
}

// divide returns the files of each item. The key nil has those that belong to no item.
func (h *host) divide(all tree) map[*item]tree {
	parts := map[*item]tree{}
	for path, f := range all {
		it := h.itemAt(path)
		if parts[it] == nil {
			parts[it] = tree{}
		}
		parts[it][path] = f
	}
	return parts
}

// isVacant reports whether a path is missing, or is an empty directory.
func (t tree) isVacant(path string) bool {
	for other, f := range t {
		if fspath.Below(other, path) || other == path && !f.isDir() {
			return false
		}
	}
	return true
}

// hasNamesOf reports whether t has every path of another tree.
func (t tree) hasNamesOf(other tree) bool {
	for path := range other {
		if _, ok := t[path]; !ok {
			return false
		}
	}
	return true
}

// equal reports whether two trees have equal files, which may be copies.
func (t tree) equal(other tree) bool {
	return maps.EqualFunc(t, other, func(a, b file) bool {
		a.id = b.id
		return a == b
	})
}

// same reports whether two trees have the very same files, so that a process that has one open still sees it.
func (t tree) same(other tree) bool {
	return t.equal(other) && maps.EqualFunc(t, other, func(a, b file) bool { return a.isDir() || a.id == b.id })
}

// describe lists the files of a tree that differ from those of another.
func (t tree) describe(other tree) string {
	var lines []string
	for _, path := range slices.Sorted(maps.Keys(t)) {
		if f := t[path]; !(tree{path: f}).equal(tree{path: other[path]}) {
			text := strings.TrimSpace(f.Content)
			lastLine := text[strings.LastIndex(text, "\n")+1:]
			lines = append(lines, fmt.Sprintf("%s %s %d:%d ACL:%t %s", path, f.Mode, f.UID, f.GID, f.ACLs != "", lastLine))
		}
	}
	return "\n\t" + strings.Join(lines, "\n\t")
}
