// Package chartfiles works on the files of a Helm chart: it packs and reads archives, adds the dependencies that are
// in other directories, and limits the size of values files.
//
// The package does no I/O, and has no state.
package chartfiles

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"slices"
)

const (
	// HeaderSize is the size of a file's header in an archive, in bytes.
	HeaderSize = 512

	// IgnoreHint is the remedy for a chart whose files exceed a limit.
	IgnoreHint = "list the files that the templates do not need in the chart's .helmignore"

	maxUnpacked = 100 << 20 // bytes of a chart, which Helm loads into memory
)

// ErrTooLarge is returned for an archive whose content exceeds the limit.
var ErrTooLarge = fmt.Errorf("the chart is larger than %d MiB unpacked", maxUnpacked>>20)

// A File is a file of a chart. Its name is relative to the chart's directory.
type File struct {
	Name string
	Data []byte
}

// Pack returns a chart's archive. It depends only on the names and contents of the files, because any other
// difference would upgrade the release.
func Pack(files []File) ([]byte, error) {
	var packed bytes.Buffer
	w := tar.NewWriter(&packed)
	for _, f := range files {
		if err := w.WriteHeader(&tar.Header{Name: "chart/" + f.Name, Mode: 0o644, Size: int64(len(f.Data))}); err != nil {
			return nil, err
		}
		if _, err := w.Write(f.Data); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return storedGzip(packed.Bytes()), err
}

// storedGzip returns data in the gzip format, without compression. The output of compress/gzip may change with
// each release of Go.
func storedGzip(data []byte) []byte {
	out := []byte{0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff} // a header without name and time
	for block := range slices.Chunk(data, math.MaxUint16) {
		out = append(out, 0)
		out = binary.LittleEndian.AppendUint16(out, uint16(len(block)))
		out = binary.LittleEndian.AppendUint16(out, ^uint16(len(block)))
		out = append(out, block...)
	}
	out = append(out, 1, 0, 0, 0xff, 0xff) // the last block, which is empty
	out = binary.LittleEndian.AppendUint32(out, crc32.ChecksumIEEE(data))
	return binary.LittleEndian.AppendUint32(out, uint32(len(data)))
}

// Read calls visit for each entry of an archive, other than directories. A name begins with the top directory.
func Read(data []byte, visit func(name string, content io.Reader)) error {
	unpacked, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil {
		return errors.New("not a gzip archive")
	}

	limited := &io.LimitedReader{R: unpacked, N: maxUnpacked + 1}
	files := tar.NewReader(limited)
	for {
		header, err := files.Next()
		switch {
		case limited.N == 0, err == nil && header.Size > maxUnpacked: // a sparse file is larger than its part of the archive
			return ErrTooLarge
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("the archive is damaged: %w", err)
		case !header.FileInfo().IsDir():
			visit(header.Name, files)
		}
	}
}
