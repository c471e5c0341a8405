package treetar

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

const (
	// viewTimeout is how long the kernel may cache the metadata of a view, which never change.
	viewTimeout = 24 * time.Hour
	// smallFile is the size in bytes up to which a copy in the page cache is cheaper than further requests.
	smallFile = 64 << 10
	// preloadBytes bounds what is put into the page cache for one directory.
	preloadBytes = 16 << 20
)

// A viewFS responds to the kernel's requests for a [View], concurrently. The ID of a node is the position of
// its record in the capture, counted from 1, so the top directory has FUSE's root ID.
//
// A request costs more than archiving a small file does. The kernel stops sending a kind of request once
// the response is ENOSYS, so a view rejects the kinds that it does not need.
type viewFS struct {
	fuse.RawFileSystem // rejects all other requests

	server    *fuse.Server
	capture   *Capture
	originals *os.File
	mounted   instant
	children  map[string][]uint64 // the nodes in each directory, sorted by name
	devices   map[uint64]uint64   // numbers the device of the top directory, and those of any btrfs subvolumes
	// hasXattrs indicates that some file shows extended attributes.
	hasXattrs bool
	// skipsOpen indicates that the kernel opens and closes files by itself, and reads them through the page cache.
	// A small file then takes one request instead of five.
	skipsOpen bool

	mu         sync.Mutex // guards the fields below
	handles    map[uint64]content
	lastHandle uint64
}

func newViewFS(c *Capture, originals *os.File) *viewFS {
	v := &viewFS{
		RawFileSystem: fuse.NewDefaultRawFileSystem(),
		capture:       c,
		originals:     originals,
		mounted:       instantOf(time.Now()),
		children:      map[string][]uint64{},
		devices:       map[uint64]uint64{},
		handles:       map[uint64]content{},
		hasXattrs:     slices.ContainsFunc(c.records, func(r *record) bool { return r.xattrNames() != "" }),
		skipsOpen:     c.hasSmallChanges(),
	}
	for i, r := range c.records {
		if _, ok := v.devices[r.device]; !ok {
			v.devices[r.device] = uint64(len(v.devices))
		}
		if r.path != "." {
			dir := path.Dir(r.path)
			v.children[dir] = append(v.children[dir], uint64(i+1))
		}
	}
	for dir, nodes := range v.children {
		slices.SortFunc(nodes, func(a, b uint64) int { return strings.Compare(v.name(a), v.name(b)) })
		// The scan of a directory that is in use may find a name twice.
		v.children[dir] = slices.CompactFunc(nodes, func(a, b uint64) bool { return v.name(a) == v.name(b) })
	}
	return v
}

// hasSmallChanges reports whether the files that an archiver is expected to read are small on average.
func (c *Capture) hasSmallChanges() bool {
	var files, bytes int64
	for _, r := range c.records {
		if c.hasChanged(r, c.cfg.Since) {
			files++
			bytes += r.size
		}
	}
	return bytes < files*smallFile
}

// Init is called before the first request.
func (v *viewFS) Init(server *fuse.Server) { v.server = server }

func (v *viewFS) record(node uint64) *record { return v.capture.records[node-1] }

func (v *viewFS) name(node uint64) string { return path.Base(v.record(node).path) }

func (v *viewFS) attributes(node uint64) fuse.Attr {
	r := v.record(node)
	changed := r.changed
	if r.hasContent() && !r.settled {
		changed = v.mounted
	}
	// Subvolumes repeat each other's inode numbers, which would make their files look like hard links.
	subvolume := v.devices[r.device]
	return fuse.Attr{
		Ino:       r.number ^ subvolume<<48,
		Size:      uint64(r.size),
		Mtime:     uint64(r.modified.Sec),
		Mtimensec: r.modified.Nsec,
		Ctime:     uint64(changed.Sec),
		Ctimensec: changed.Nsec,
		Mode:      uint32(r.mode),
		Nlink:     r.links,
		Owner:     fuse.Owner{Uid: r.uid, Gid: r.gid},
		Rdev:      r.rdev,
	}
}

func (v *viewFS) describe(node uint64, out *fuse.EntryOut) {
	out.NodeId = node
	out.Attr = v.attributes(node)
	out.SetEntryTimeout(viewTimeout)
	out.SetAttrTimeout(viewTimeout)
}

func (v *viewFS) Lookup(_ <-chan struct{}, in *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	nodes := v.children[v.record(in.NodeId).path]
	i, found := slices.BinarySearchFunc(nodes, name, func(node uint64, name string) int { return strings.Compare(v.name(node), name) })
	if !found {
		return fuse.ENOENT
	}
	v.describe(nodes[i], out)
	return fuse.OK
}

func (v *viewFS) GetAttr(_ <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	out.Attr = v.attributes(in.NodeId)
	out.SetTimeout(viewTimeout)
	return fuse.OK
}

func (v *viewFS) Readlink(_ <-chan struct{}, in *fuse.InHeader) ([]byte, fuse.Status) {
	return []byte(v.record(in.NodeId).link), fuse.OK
}

func (v *viewFS) ListXAttr(_ <-chan struct{}, in *fuse.InHeader, out []byte) (uint32, fuse.Status) {
	if !v.hasXattrs {
		return 0, fuse.ENOSYS
	}
	return respondSized(out, v.record(in.NodeId).xattrNames())
}

// xattrNames returns the names of the extended attributes that a view shows, in the format of listxattr(2).
func (r *record) xattrNames() string {
	if len(r.xattrs) == 0 {
		return ""
	}
	var names strings.Builder
	for _, key := range slices.Sorted(maps.Keys(r.xattrs)) {
		if name := unescapeXattr(strings.TrimPrefix(key, xattrPrefix)); name != selinuxLabel {
			names.WriteString(name + "\x00")
		}
	}
	return names.String()
}

func (v *viewFS) GetXAttr(_ <-chan struct{}, in *fuse.InHeader, name string, out []byte) (uint32, fuse.Status) {
	value, ok := v.record(in.NodeId).xattrs[xattrPrefix+escapeXattr(name)]
	if !ok {
		return 0, fuse.ENOATTR
	}
	return respondSized(out, value)
}

// respondSized is the counterpart of readSized.
func respondSized(out []byte, value string) (uint32, fuse.Status) {
	if copy(out, value) < len(value) {
		return uint32(len(value)), fuse.ERANGE
	}
	return uint32(len(value)), fuse.OK
}

func (*viewFS) OpenDir(<-chan struct{}, *fuse.OpenIn, *fuse.OpenOut) fuse.Status { return fuse.OK }

func (v *viewFS) ReadDirPlus(_ <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	nodes := v.children[v.record(in.NodeId).path]
	if in.Offset >= uint64(len(nodes)) {
		v.preload(nodes)
		return fuse.OK
	}
	for _, node := range nodes[in.Offset:] {
		attributes := v.attributes(node)
		added := out.AddDirLookupEntry(fuse.DirEntry{Name: v.name(node), Mode: attributes.Mode, Ino: attributes.Ino})
		if added == nil {
			break // The response is full.
		}
		v.describe(node, added)
	}
	return fuse.OK
}

// preload puts the small files that an archiver is about to read into the page cache, so that they take no
// request. If that fails for a file, its read reports the error.
//
// It runs before the response that ends the listing of their directory. The kernel knows the nodes by then, and
// the archiver is not reading them yet: this process must not wait for a page that waits for its own response.
func (v *viewFS) preload(nodes []uint64) {
	if !v.skipsOpen {
		return
	}
	var buf []byte
	var loaded Usage
	for _, node := range nodes {
		r := v.record(node)
		if r.size > smallFile || !v.capture.hasChanged(r, v.capture.cfg.Since) {
			continue
		}
		loaded.Add(r.size, false)
		if loaded.Space > preloadBytes {
			return
		}

		buf = slices.Grow(buf[:0], int(r.size))[:r.size]
		if _, status := v.Read(nil, &fuse.ReadIn{InHeader: fuse.InHeader{NodeId: node}, Size: uint32(r.size)}, buf); status.Ok() {
			_ = v.server.InodeNotifyStoreCache(node, 0, buf)
		}
	}
}

func (v *viewFS) Open(_ <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	if v.skipsOpen {
		return fuse.ENOSYS
	}
	file, err := v.capture.open(v.originals, v.record(in.NodeId))
	if err != nil {
		return readFailure(err)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.lastHandle++
	v.handles[v.lastHandle] = file
	out.Fh = v.lastHandle
	out.OpenFlags = fuse.FOPEN_DIRECT_IO // The page cache has the underlying file already.
	return fuse.OK
}

func (v *viewFS) Read(_ <-chan struct{}, in *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	v.mu.Lock()
	file, isOpen := v.handles[in.Fh]
	v.mu.Unlock()
	if !isOpen {
		var err error
		file, err = v.capture.open(v.originals, v.record(in.NodeId))
		if err != nil {
			return nil, readFailure(err)
		}
		defer file.Close() //nolint:errcheck // nothing is written
	}

	left := max(v.record(in.NodeId).size-int64(in.Offset), 0)
	buf = buf[:min(int64(in.Size), left)]
	if n, err := file.ReadAt(buf, int64(in.Offset)); n < len(buf) {
		return nil, readFailure(err)
	}
	return fuse.ReadResultData(buf), fuse.OK
}

func (v *viewFS) Release(_ <-chan struct{}, in *fuse.ReleaseIn) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if file, isOpen := v.handles[in.Fh]; isOpen {
		_ = file.Close() // It was only read.
		delete(v.handles, in.Fh)
	}
}

// readFailure never returns ENOENT, for which an archiver may omit the file and succeed.
func readFailure(err error) fuse.Status {
	if errors.Is(err, errChanged) || errors.Is(err, fs.ErrNotExist) {
		return fuse.Status(unix.ESTALE)
	}
	return fuse.EIO
}
