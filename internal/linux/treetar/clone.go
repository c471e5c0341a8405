package treetar

import (
	"context"
	"os"

	"golang.org/x/sys/unix"
)

// Clone copies a tree, which must not change meanwhile, into the empty directory to. The files share
// their blocks, so the filesystem must support reflinks. progress is called for each file.
func Clone(ctx context.Context, from Tree, to string, progress func()) error {
	b, err := newBuilder(to)
	if err != nil {
		return err
	}
	defer b.close()
	links := hardLinks{}
	visit := func(e *entry) error {
		progress()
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
