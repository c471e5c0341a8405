package treetar

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"os"
)

// copyBuffer is the size of one read or write of content.
const copyBuffer = 256 << 10

// errChanged is returned for a file that shrinks or is replaced while it is copied.
var errChanged = errors.New("the file changed while it was read")

// A Writer writes trees into a tar stream. The caller may add other entries through the embedded
// writer, and closes it.
type Writer struct {
	*tar.Writer
	stream   io.Writer
	buf      []byte
	progress func(bytes int64)

	// content receives the content of the current entry, of which that many bytes are unwritten.
	content   io.Writer
	unwritten int64
}

// NewWriter returns a Writer to stream, which should be buffered. progress is called with each
// amount of content that has been written, and with 0 for each file.
func NewWriter(stream io.Writer, progress func(bytes int64)) *Writer {
	return &Writer{Writer: tar.NewWriter(stream), stream: stream, buf: make([]byte, copyBuffer), progress: progress}
}

// WriteTree writes a tree, which must not change meanwhile, under the name top.
func (w *Writer) WriteTree(ctx context.Context, tree Tree, top string) error {
	links := hardLinks{}
	visit := func(e *entry) error {
		w.progress(0)
		h, err := links.header(e)
		if err != nil {
			return err
		}
		h.Name = top + "/" + h.Name
		switch {
		case e.path == ".":
			h.Name = top + "/"
		case h.Typeflag == tar.TypeDir:
			h.Name += "/"
		case h.Typeflag == tar.TypeLink:
			h.Linkname = top + "/" + h.Linkname
		}
		if h.Size == 0 {
			return w.WriteHeader(h)
		}
		f, err := e.openContent()
		if err != nil {
			return err
		}
		defer f.Close()
		return w.WriteFile(ctx, h, f)
	}
	return walker{visit: visit}.walk(ctx, tree)
}

// WriteFile writes a regular file with the first h.Size bytes of f, which may be a device.
func (w *Writer) WriteFile(ctx context.Context, h *tar.Header, f *os.File) error {
	if extents, sparse := findData(f, h.Size); sparse {
		return w.writeSparse(ctx, h, f, extents)
	}
	if err := w.WriteHeader(h); err != nil {
		return err
	}
	w.content, w.unwritten = w.Writer, h.Size
	return w.copyExtent(ctx, f, extent{0, h.Size})
}

// Resume lets the stream continue after a tree or a file could not be read. It completes an interrupted entry with
// zeros, so the caller must mark the entries as invalid.
func (w *Writer) Resume(ctx context.Context) error {
	clear(w.buf)
	for w.unwritten > 0 {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err := w.writeContent(w.buf[:min(int64(len(w.buf)), w.unwritten)]); err != nil {
			return err
		}
	}
	// archive/tar writes nothing of a header that is too long, but then fails all later calls.
	if err := w.Flush(); err != nil && !errors.Is(err, tar.ErrFieldTooLong) {
		return err
	}
	w.Writer = tar.NewWriter(w.stream)
	return nil
}

func (w *Writer) writeContent(chunk []byte) error {
	n, err := w.content.Write(chunk)
	w.unwritten -= int64(n)
	return err
}

func (w *Writer) copyExtent(ctx context.Context, from *os.File, e extent) error {
	for e.length > 0 {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		chunk := w.buf[:min(int64(len(w.buf)), e.length)]
		if _, err := from.ReadAt(chunk, e.offset); errors.Is(err, io.EOF) {
			return errChanged
		} else if err != nil {
			return err
		}
		if err := w.writeContent(chunk); err != nil {
			return err
		}
		n := int64(len(chunk))
		e = extent{e.offset + n, e.length - n}
		w.progress(n)
	}
	return nil
}
