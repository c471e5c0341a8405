package treetar

import (
	"context"
	"os"

	"golang.org/x/sys/unix"
)

// Clone copies a tree, which must not change meanwhile, into the empty directory to. The files share
// their blocks, so the filesystem must support reflinks. progress is called for each file.
func Clone(ctx context.Context, from Tree, to string, progress func()) error {
	return copyTree(ctx, from, to, nil, progress, func(target, source *os.File, _ int64) error {
		return os.NewSyscallError("reflink", unix.IoctlFileClone(int(target.Fd()), int(source.Fd())))
	})
}
