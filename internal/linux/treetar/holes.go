package treetar

import (
	"bytes"
	"context"
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// RestoreHoles turns the blocks of zeros in a restored tree into holes, if the tree takes more space than its
// original did. restic does not record holes, and recreates only some of those that exceed 512 KiB.
//
// No other process may use the tree. A filesystem that cannot punch holes is no error.
func RestoreHoles(ctx context.Context, dir string, original Usage) error {
	tree := Tree{Dir: dir}
	restored, err := Measure(ctx, tree)
	if err != nil {
		return err
	}
	// Finding the zeros means reading all data again, which is not worth one percent of the space.
	if restored.Space <= original.Space+original.Space/100 {
		return nil
	}

	buf := make([]byte, copyBuffer)
	visit := func(e *entry) error {
		if e.kind() != unix.S_IFREG || e.stat.Size < holeSize {
			return nil
		}
		return e.punchHoles(ctx, buf)
	}
	err = walker{visit: visit}.walk(ctx, tree)
	if errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}

// punchHoles frees the blocks of zeros in a file, and preserves its attributes.
func (e *entry) punchHoles(ctx context.Context, buf []byte) error {
	attributes, err := e.header()
	if err != nil {
		return err
	}
	f, err := e.open(unix.O_RDWR)
	if err != nil {
		return err
	}
	defer f.Close()

	extents, sparse := findData(f, attributes.Size)
	if !sparse {
		extents = []extent{{0, attributes.Size}}
	}
	hasPunched := false
	punch := func(zeros extent) error {
		hasPunched = true
		err := unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, zeros.offset, zeros.length)
		return os.NewSyscallError("fallocate", err)
	}
	for _, data := range extents {
		err = findZeros(ctx, f, data, buf, punch)
		if err != nil {
			break
		}
	}
	if !hasPunched {
		return err
	}
	// Like a write, punching a hole sets the modification time and clears the file's capabilities, even if it fails.
	return errors.Join(err, e.setAttributes(attributes))
}

// findZeros calls found with the ranges in a part of a file that consist of whole blocks of zeros.
func findZeros(ctx context.Context, f *os.File, part extent, buf []byte, found func(extent) error) error {
	var zeros [holeSize]byte
	for done := int64(0); done < part.length; done += int64(len(buf)) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		offset := part.offset + done
		chunk := buf[:min(int64(len(buf)), part.length-done)]
		if _, err := f.ReadAt(chunk, offset); err != nil {
			return err
		}

		for start := 0; start < len(chunk); start += holeSize {
			end := start
			for bytes.HasPrefix(chunk[end:], zeros[:]) {
				end += holeSize
			}
			if end == start {
				continue
			}
			if err := found(extent{offset + int64(start), int64(end - start)}); err != nil {
				return err
			}
			start = end
		}
	}
	return nil
}
