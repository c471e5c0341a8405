package treetar

import (
	"context"
	"errors"
	"io"
	"os"
)

// copyChunk is how much of a file is copied between two checks for cancellation.
const copyChunk = 16 << 20

// Copy copies a tree, which must not change meanwhile, into the empty directory to. It does not make the copy durable.
// progress and the warnings are as for [Extract].
func Copy(ctx context.Context, from Tree, to string, progress func(bytes int64)) (warnings []string, _ error) {
	lost := lossSummary{}
	err := copyTree(ctx, from, to, lost, func() { progress(0) }, func(target, source *os.File, size int64) error {
		return copyContent(ctx, target, source, size, progress)
	})
	return lost.warnings(), err
}

// copyContent copies the data of a file, and skips its holes.
func copyContent(ctx context.Context, target, source *os.File, size int64, progress func(bytes int64)) error {
	extents, isSparse := findData(source, size)
	if !isSparse {
		extents = []extent{{0, size}}
	} else if err := target.Truncate(size); err != nil {
		return err
	}

	for _, e := range extents {
		for _, f := range []*os.File{source, target} {
			if _, err := f.Seek(e.offset, io.SeekStart); err != nil {
				return err
			}
		}
		for e.length > 0 {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			// Between two files, this is copy_file_range(2), which shares the blocks where the filesystem can.
			n, err := io.CopyN(target, source, min(e.length, copyChunk))
			if errors.Is(err, io.EOF) {
				return errChanged
			} else if err != nil {
				return err
			}
			e.length -= n
			progress(n)
		}
	}
	return nil
}

// copyTree creates the entries of a tree in the empty directory to, and calls onEntry for each. fill writes the
// content of a regular file. lost is [builder.lost].
func copyTree(ctx context.Context, from Tree, to string, lost lossSummary, onEntry func(), fill func(target, source *os.File, size int64) error) error {
	b, err := newBuilder(to)
	if err != nil {
		return err
	}
	defer b.close()
	b.lost = lost

	links := hardLinks{}
	visit := func(e *entry) error {
		onEntry()
		h, err := links.header(e)
		if err != nil {
			return err
		}
		return b.add(h, func(target *os.File) error {
			source, err := e.openContent()
			if err != nil {
				return err
			}
			defer source.Close()
			return fill(target, source, h.Size)
		})
	}
	if err := (walker{visit: visit}).walk(ctx, from); err != nil {
		return err
	}
	return b.finish()
}
