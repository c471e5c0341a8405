package treetar

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
)

// A Stream yields the entries of a tar archive, like a [tar.Reader].
type Stream interface {
	Next() (*tar.Header, error)
	io.Reader
}

// Entry types of GNU tar that archive/tar has no names for.
const (
	typeGNULabel   = 'V' // the label of an archive
	typeGNUDumpDir = 'D' // a directory in an incremental archive
)

// Extract creates the entries of a stream in dir, which must be empty and unused, and makes them
// durable. dir retains its own attributes unless the stream has an entry for ".". If a name occurs
// twice, the later entry replaces the earlier. progress is called with each amount of content that
// has been written.
//
// An attribute that the filesystem rejects is not an error. The warnings, which are for the user,
// have one line for each kind of attribute that was lost.
func Extract(ctx context.Context, stream Stream, dir string, progress func(bytes int64)) (warnings []string, err error) {
	b, err := newBuilder(dir)
	if err != nil {
		return nil, err
	}
	defer b.close()
	b.lost = lossSummary{}

	if err := b.addStream(ctx, stream, progress); err != nil {
		return nil, err
	}
	if err := b.finish(); err != nil {
		return nil, err
	}
	if err := syncFilesystem(b.top); err != nil {
		return nil, err
	}
	return b.lost.warnings(), nil
}

func syncFilesystem(dir *os.File) error {
	return os.NewSyscallError("syncfs", unix.Syncfs(int(dir.Fd())))
}

func (b *builder) addStream(ctx context.Context, stream Stream, progress func(bytes int64)) error {
	buf := make([]byte, copyBuffer)
	for ctx.Err() == nil {
		h, err := stream.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		switch h.Typeflag {
		case tar.TypeXGlobalHeader, typeGNULabel:
			continue
		case typeGNUDumpDir:
			h.Typeflag = tar.TypeDir
		}
		b.names.learn(h)
		err = b.add(h, func(f *os.File) error { return writeContent(ctx, f, h, stream, buf, progress) })
		if err != nil {
			return fmt.Errorf("%s: %w", h.Name, err)
		}
	}
	return context.Cause(ctx)
}

func writeContent(ctx context.Context, f *os.File, h *tar.Header, content io.Reader, buf []byte, progress func(int64)) (err error) {
	sparse := isSparse(h)
	if sparse {
		if err := f.Truncate(h.Size); err != nil {
			return err
		}
	}

	for offset := int64(0); offset < h.Size; {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		chunk := buf[:min(int64(len(buf)), h.Size-offset)]
		if _, err := io.ReadFull(content, chunk); err != nil {
			return err
		}
		written := int64(len(chunk))
		if sparse {
			written, err = writeNonZero(f, chunk, offset)
		} else {
			_, err = f.Write(chunk)
		}
		if err != nil {
			return err
		}
		offset += int64(len(chunk))
		progress(written)
	}
	return nil
}

// A builder creates a tree. The directories from the top down to the last entry are open, and the
// builder sets the attributes of each when it leaves it: until then new entries would change the
// directory's time and inherit its ACL.
type builder struct {
	// root and top are both the top directory of the tree.
	root *os.Root
	top  *os.File
	// open is the stack of open directories. It starts with top.
	open []openDir
	// path begins with the path of each open directory. They share it, so that memory grows only with the depth.
	path  string
	names accounts
	// lost counts the attributes that could not be set. If it is nil, each of them is an error.
	lost lossSummary
}

type openDir struct {
	*os.File
	end    int         // the length of its path, and 0 for the top
	header *tar.Header // nil if the directory has no entry of its own
}

func newBuilder(dir string) (*builder, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	top, err := root.Open(".")
	if err != nil {
		return nil, errors.Join(err, root.Close())
	}
	b := &builder{root: root, top: top, names: accounts{}}
	header, err := suspendAttributes(top)
	if err != nil {
		b.close()
		return nil, err
	}
	b.open = []openDir{{File: top, header: header}}
	return b, nil
}

func attributesOf(dir *os.File) (*tar.Header, error) {
	e, err := newEntry(node{dir, "."}, ".")
	if err != nil {
		return nil, err
	}
	return e.header()
}

func (b *builder) close() {
	for _, dir := range b.open {
		dir.Close()
	}
	b.top.Close()
	_ = b.root.Close() // nothing is written through it
}

// localName cleans a name from a stream. Like tar, it drops a leading slash.
func localName(name string) (string, error) {
	name = path.Clean(strings.TrimLeft(name, "/"))
	if !filepath.IsLocal(name) {
		return "", errors.New("the path leads outside the volume")
	}
	return name, nil
}

// add creates one entry, in place of any earlier entry of that name. fill writes the content of a
// regular file.
func (b *builder) add(h *tar.Header, fill func(*os.File) error) error {
	name, err := localName(h.Name)
	if err != nil {
		return err
	}
	if h.Typeflag == tar.TypeDir {
		return b.addDir(name, h)
	}
	if name == "." {
		return errors.New("the top of the tree must be a directory")
	}

	parent, err := b.enter(path.Dir(name))
	if err != nil {
		return err
	}
	n := node{parent.File, path.Base(name)}
	if h.Typeflag == tar.TypeLink {
		return b.addHardLink(n, name, h.Linkname)
	}
	if err := n.replace(func() error { return n.create(h, fill) }); err != nil {
		return err
	}
	return b.restore(n, name, h)
}

// addDir creates a directory. A directory that exists already retains its content.
func (b *builder) addDir(name string, h *tar.Header) error {
	dir, err := b.enter(name)
	if blocked, ok := errors.AsType[*notDirError](err); ok && blocked.path == name {
		// An earlier entry of this name is not a directory. The later entry replaces it.
		earlier := node{b.innermost().File, path.Base(name)}
		if err := filetree.Remove(earlier.procPath()); err != nil {
			return err
		}
		dir, err = b.enter(name)
	}
	if err != nil {
		return err
	}
	dir.header = withoutName(h)
	return nil
}

// withoutName returns a copy of a header that refers to none of the memory of its path.
func withoutName(h *tar.Header) *tar.Header {
	attributes := *h
	attributes.Name = ""
	// The strings of a PAX header are all parts of one string.
	attributes.Uname = strings.Clone(h.Uname)
	attributes.Gname = strings.Clone(h.Gname)
	attributes.Xattrs = nil //nolint:staticcheck // the reader sets it
	attributes.PAXRecords = map[string]string{}
	for key, value := range h.PAXRecords {
		if key != "path" {
			attributes.PAXRecords[strings.Clone(key)] = strings.Clone(value)
		}
	}
	return &attributes
}

func (b *builder) addHardLink(n node, name, linkname string) error {
	target, err := localName(linkname)
	if err != nil {
		return fmt.Errorf("hard link to %s: %w", linkname, err)
	}
	if target == name {
		// GNU tar writes a file that it is given twice as a link to itself.
		_, err := b.root.Lstat(name)
		return err
	}
	return n.replace(func() error { return b.root.Link(target, name) })
}

// replace calls create. If the name exists already, replace removes it and calls create again. It never
// writes into an existing file, which may be a link to another file.
func (n node) replace(create func() error) error {
	if err := create(); !errors.Is(err, unix.EEXIST) {
		return err
	}
	if err := filetree.Remove(n.procPath()); err != nil {
		return err
	}
	return create()
}

// restore sets the attributes of the file at path.
func (b *builder) restore(n node, path string, h *tar.Header) error {
	lost, err := n.restore(h, b.names)
	if err != nil {
		return err
	}
	if b.lost == nil {
		return errors.Join(slices.Collect(maps.Values(lost))...)
	}
	b.lost.add(path, lost)
	return nil
}

func (n node) create(h *tar.Header, fill func(*os.File) error) error {
	mknod := func(kind uint32) error {
		device := unix.Mkdev(uint32(h.Devmajor), uint32(h.Devminor))
		err := unix.Mknodat(n.dirFD(), n.name, kind|0o600, int(device))
		return os.NewSyscallError("mknod", err)
	}
	switch h.Typeflag {
	case tar.TypeReg, tar.TypeCont, tar.TypeGNUSparse:
		f, err := n.open(unix.O_WRONLY | unix.O_CREAT | unix.O_EXCL)
		if err != nil {
			return err
		}
		err = fill(f)
		return errors.Join(err, f.Close())
	case tar.TypeSymlink:
		return os.NewSyscallError("symlink", unix.Symlinkat(h.Linkname, n.dirFD(), n.name))
	case tar.TypeFifo:
		return mknod(unix.S_IFIFO)
	case tar.TypeChar:
		return mknod(unix.S_IFCHR)
	case tar.TypeBlock:
		return mknod(unix.S_IFBLK)
	default:
		return fmt.Errorf("entries of type %q are not supported", h.Typeflag)
	}
}

// enter makes the directory name the innermost open one, creating it and its parents as needed.
func (b *builder) enter(name string) (*openDir, error) {
	shared := sharedPrefix(b.path, name)
	for b.innermost().end > shared {
		if err := b.leave(); err != nil {
			return nil, err
		}
	}
	b.path = name
	for name != "." && b.innermost().end < len(name) {
		parent := b.innermost()
		start := parent.end
		if start > 0 {
			start += len("/")
		}
		next, _, _ := strings.Cut(name[start:], "/")
		dir, err := openChild(node{parent.File, strings.Clone(next)}, name[:start+len(next)])
		if err != nil {
			return nil, err
		}
		b.open = append(b.open, dir)
	}
	return b.innermost(), nil
}

// sharedPrefix returns the length of the longest path that two clean paths both are or lead through.
func sharedPrefix(a, b string) (length int) {
	endsName := func(path string, i int) bool { return i == len(path) || path[i] == '/' }
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			break
		}
		if endsName(a, i+1) && endsName(b, i+1) {
			length = i + 1
		}
	}
	return length
}

// A notDirError is returned for a directory whose name belongs to a file or a link.
type notDirError struct{ path string }

func (e *notDirError) Error() string { return e.path + " is not a directory" }

// openChild opens the directory n, which has that path in the tree, and creates it if necessary.
func openChild(n node, path string) (openDir, error) {
	dir := openDir{end: len(path)}
	err := unix.Mkdirat(n.dirFD(), n.name, 0o755)
	existed := errors.Is(err, unix.EEXIST)
	if err != nil && !existed {
		return openDir{}, os.NewSyscallError("mkdir", err)
	}

	dir.File, err = n.open(unix.O_RDONLY | unix.O_DIRECTORY)
	if errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) {
		return openDir{}, &notDirError{path}
	}
	if err != nil {
		return openDir{}, err
	}
	if !existed {
		return dir, nil
	}

	// The builder returns to a directory that it has completed. That happens because bsdtar lists the
	// subdirectories of a directory first, and their content later.
	dir.header, err = suspendAttributes(dir.File)
	if err != nil {
		dir.Close()
		return openDir{}, err
	}
	return dir, nil
}

// suspendAttributes prepares an existing directory for new entries, which must not inherit its ACL.
// It returns the header that undoes this, and that resets the directory's time.
func suspendAttributes(dir *os.File) (*tar.Header, error) {
	h, err := attributesOf(dir)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(h.PAXRecords, func(key, _ string) bool {
		return key != xattrPrefix+accessACL && key != xattrPrefix+defaultACL
	})
	if err := (node{dir, "."}).removeACLs(); err != nil {
		return nil, err
	}
	if h.Mode&unix.S_IWUSR == 0 {
		// Root needs no permission. Any other user gets an error for the first new entry.
		_ = unix.Fchmod(int(dir.Fd()), uint32(h.Mode)|unix.S_IWUSR)
	}
	return h, nil
}

func (b *builder) innermost() *openDir { return &b.open[len(b.open)-1] }

// leave sets the attributes of the innermost open directory, and removes it from the stack.
func (b *builder) leave() error {
	dir := *b.innermost()
	b.open = b.open[:len(b.open)-1]
	if dir.File != b.top {
		defer dir.Close()
	}
	if dir.header == nil {
		return nil
	}
	name := cmp.Or(b.path[:dir.end], ".")
	if err := b.restore(node{dir.File, "."}, name, dir.header); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// finish leaves all open directories, which sets their attributes.
func (b *builder) finish() error {
	for len(b.open) > 0 {
		if err := b.leave(); err != nil {
			return err
		}
	}
	return nil
}
