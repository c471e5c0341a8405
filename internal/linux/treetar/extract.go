package treetar

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// A Stream yields the entries of a tar archive, like a [tar.Reader].
type Stream interface {
	Next() (*tar.Header, error)
	io.Reader
}

// Extract creates the entries of a stream in dir, which must be empty and unused, and makes them
// durable. dir retains its own attributes unless the stream has an entry for ".". progress is called
// with each amount of content that has been written. The warnings are lines for the user.
func Extract(ctx context.Context, stream Stream, dir string, progress func(bytes int64)) (warnings []string, err error) {
	return nil, extract(ctx, stream, dir, progress)
}

func extract(ctx context.Context, stream Stream, dir string, progress func(bytes int64)) error {
	b, err := newBuilder(dir)
	if err != nil {
		return err
	}
	defer b.close()
	buf := make([]byte, copyBuffer)
	for ctx.Err() == nil {
		h, err := stream.Next()
		if errors.Is(err, io.EOF) {
			return errors.Join(b.finish(), os.NewSyscallError("syncfs", unix.Syncfs(int(b.top.Fd()))))
		}
		if err != nil {
			return err
		}
		if h.Typeflag == tar.TypeXGlobalHeader {
			continue
		}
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

// Clone copies the tree at from, which must not change meanwhile, into the empty directory to. The
// files share their blocks, so the filesystem must support reflinks.
func Clone(ctx context.Context, from, to string) error {
	b, err := newBuilder(to)
	if err != nil {
		return err
	}
	defer b.close()
	links := hardLinks{}
	visit := func(e *entry) error {
		h, err := links.header(e)
		if err != nil {
			return err
		}
		return b.add(h, func(f *os.File) error {
			source, err := e.openContent()
			if err != nil {
				return err
			}
			defer source.Close()
			return os.NewSyscallError("reflink", unix.IoctlFileClone(int(f.Fd()), int(source.Fd())))
		})
	}
	if err := (walker{visit: visit}).walk(ctx, from); err != nil {
		return err
	}
	return b.finish()
}

// A builder creates a tree. It holds the directories from the top down to the last entry open, and
// sets the attributes of each when it leaves it: until then new entries would change its time and
// inherit its ACL.
type builder struct {
	root *os.Root
	top  *os.File
	open []openDir
}

type openDir struct {
	*os.File
	path   string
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
	b := &builder{root: root, top: top}
	header, err := attributesOf(top)
	if err == nil {
		err = node{top, "."}.removeACLs()
	}
	if err != nil {
		b.close()
		return nil, err
	}
	b.open = []openDir{{top, ".", header}}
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
	if isWithin(name, stageDir) {
		return "", errors.New("the name is reserved")
	}
	return name, nil
}

func isWithin(name, dir string) bool {
	return dir == "." || name == dir || strings.HasPrefix(name, dir+"/")
}

// add creates one entry. fill writes the content of a regular file.
func (b *builder) add(h *tar.Header, fill func(*os.File) error) error {
	name, err := localName(h.Name)
	if err != nil {
		return err
	}
	if h.Typeflag == tar.TypeDir {
		dir, err := b.enter(name)
		if err == nil {
			dir.header = h
		}
		return err
	}
	parent, err := b.enter(path.Dir(name))
	if err != nil {
		return err
	}
	if h.Typeflag == tar.TypeLink {
		target, err := localName(h.Linkname)
		if err != nil {
			return fmt.Errorf("hard link to %s: %w", h.Linkname, err)
		}
		return b.root.Link(target, name)
	}
	n := node{parent.File, path.Base(name)}
	if err := n.create(h, fill); err != nil {
		return err
	}
	return n.setAttributes(h)
}

func (n node) create(h *tar.Header, fill func(*os.File) error) error {
	mknod := func(kind uint32) error {
		return os.NewSyscallError("mknod", unix.Mknodat(n.dirFD(), n.name, kind|0o600, int(unix.Mkdev(uint32(h.Devmajor), uint32(h.Devminor)))))
	}
	switch h.Typeflag {
	case tar.TypeReg, tar.TypeGNUSparse:
		f, err := n.open(unix.O_WRONLY | unix.O_CREAT | unix.O_EXCL)
		if err != nil {
			return err
		}
		return errors.Join(fill(f), f.Close())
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
	for !isWithin(name, b.innermost().path) {
		if err := b.leave(); err != nil {
			return nil, err
		}
	}
	for parent := b.innermost(); parent.path != name; parent = b.innermost() {
		next, _, _ := strings.Cut(strings.TrimPrefix(name, parent.path+"/"), "/")
		n := node{parent.File, next}
		if err := unix.Mkdirat(n.dirFD(), n.name, 0o755); err != nil && !errors.Is(err, unix.EEXIST) {
			return nil, os.NewSyscallError("mkdir", err)
		}
		dir, err := n.open(unix.O_RDONLY | unix.O_DIRECTORY)
		if err != nil {
			return nil, err
		}
		b.open = append(b.open, openDir{File: dir, path: path.Join(parent.path, next)})
	}
	return b.innermost(), nil
}

func (b *builder) innermost() *openDir { return &b.open[len(b.open)-1] }

// leave completes the innermost open directory.
func (b *builder) leave() error {
	dir := *b.innermost()
	b.open = b.open[:len(b.open)-1]
	if dir.File != b.top {
		defer dir.Close()
	}
	if dir.header == nil {
		return nil
	}
	if err := (node{dir.File, "."}).setAttributes(dir.header); err != nil {
		return fmt.Errorf("%s: %w", dir.path, err)
	}
	return nil
}

func (b *builder) finish() error {
	for len(b.open) > 0 {
		if err := b.leave(); err != nil {
			return err
		}
	}
	return nil
}
