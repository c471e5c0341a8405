package treetar

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	// tarBlock is the unit to which everything in a tar stream is padded.
	tarBlock = 512
	// holeSize is the granularity with which holes are recreated.
	holeSize = 4096
	// maxExtents limits the map of a sparse file to less than the 1 MiB that archive/tar reads. Further
	// holes are written as zeros, and become holes again when they are extracted.
	maxExtents = 16384

	sparsePrefix = "GNU.sparse."
	// standInPrefix replaces sparsePrefix while a header is encoded, because archive/tar drops the
	// records of sparse files. It has the same length, and sorts before all other keys.
	standInPrefix = "GNU_sparse."
)

// An extent is a range of a file, in bytes.
type extent struct{ offset, length int64 }

// findData returns the ranges of a file that contain data, if it has holes. The last range ends at
// size.
func findData(f *os.File, size int64) (extents []extent, sparse bool) {
	if size <= holeSize {
		return nil, false
	}
	if hole, err := f.Seek(0, unix.SEEK_HOLE); err != nil || hole >= size {
		return nil, false
	}

	for offset := int64(0); offset < size; {
		start, err := f.Seek(offset, unix.SEEK_DATA)
		noMoreData := errors.Is(err, unix.ENXIO) || (err == nil && start >= size)
		if noMoreData {
			return append(extents, extent{size, 0}), true
		}
		if err != nil {
			return nil, false
		}
		offset, err = f.Seek(start, unix.SEEK_HOLE)
		if err != nil {
			return nil, false
		}
		if offset > size || len(extents) == maxExtents-1 {
			offset = size
		}
		extents = append(extents, extent{start, offset - start})
	}
	return extents, true
}

// writeSparse writes a file in GNU tar's PAX format 1.0: its content is a map of the extents, and
// then their data.
func (w *Writer) writeSparse(ctx context.Context, h *tar.Header, f *os.File, extents []extent) error {
	extentMap := fmt.Appendf(nil, "%d\n", len(extents))
	var data int64
	for _, e := range extents {
		extentMap = fmt.Appendf(extentMap, "%d\n%d\n", e.offset, e.length)
		data += e.length
	}

	extentMap = append(extentMap, padding(int64(len(extentMap)))...)
	header, err := sparseHeader(h, int64(len(extentMap))+data)
	if err != nil {
		return err
	}
	if err := w.Flush(); err != nil {
		return err
	}
	if _, err := w.stream.Write(append(header, extentMap...)); err != nil {
		return err
	}

	end := padding(data)
	w.content, w.unwritten = w.stream, data+int64(len(end))
	for _, e := range extents {
		if err := w.copyExtent(ctx, f, e); err != nil {
			return err
		}
	}
	return w.writeContent(end)
}

// padding returns the zeros that extend size bytes to a multiple of tarBlock.
func padding(size int64) []byte { return make([]byte, -size&(tarBlock-1)) }

// sparseHeader encodes the header of a sparse file that takes stored bytes in the stream.
func sparseHeader(h *tar.Header, stored int64) ([]byte, error) {
	records := map[string]string{"major": "1", "minor": "0", "name": h.Name, "realsize": strconv.FormatInt(h.Size, 10)}
	outer := *h
	outer.Format = tar.FormatPAX
	outer.Size = stored
	outer.Name = "GNUSparseFile.0/content" // seen only by readers that do not know the format
	outer.PAXRecords = map[string]string{}
	maps.Copy(outer.PAXRecords, h.PAXRecords)
	for key, value := range records {
		outer.PAXRecords[standInPrefix+key] = value
	}

	var encoded bytes.Buffer
	if err := tar.NewWriter(&encoded).WriteHeader(&outer); err != nil {
		return nil, err
	}
	// The stand-in prefix is now overwritten in place.
	// The records follow the first block, each as "LENGTH KEY=VALUE\n", and have no checksum.
	rest := encoded.Bytes()[tarBlock:]
	for range records {
		digits, record, _ := bytes.Cut(rest, []byte(" "))
		length, err := strconv.Atoi(string(digits))
		if err != nil || !bytes.HasPrefix(record, []byte(standInPrefix)) {
			return nil, errors.New("archive/tar has encoded the header of a sparse file unexpectedly")
		}
		copy(record, sparsePrefix)
		rest = rest[length:]
	}
	return encoded.Bytes(), nil
}

// isSparse reports whether a header that was read describes a file with holes.
func isSparse(h *tar.Header) bool {
	for key := range h.PAXRecords {
		if strings.HasPrefix(key, sparsePrefix) {
			return true
		}
	}
	return h.Typeflag == tar.TypeGNUSparse
}

// writeNonZero writes the blocks of chunk that are not zero at offset. archive/tar does not reveal
// where the holes of a file were, so every block of zeros in a sparse file becomes one.
func writeNonZero(f io.WriterAt, chunk []byte, offset int64) (written int64, _ error) {
	var zeros [holeSize]byte
	isZero := func(i int) bool {
		block := chunk[i:min(i+holeSize, len(chunk))]
		return bytes.Equal(block, zeros[:len(block)])
	}
	for start := 0; start < len(chunk); start += holeSize {
		end := start
		for end < len(chunk) && !isZero(end) {
			end = min(end+holeSize, len(chunk))
		}
		if _, err := f.WriteAt(chunk[start:end], offset+int64(start)); err != nil {
			return written, err
		}
		written += int64(end - start)
		start = end
	}
	return written, nil
}
