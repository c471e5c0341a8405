package manifestdir

import (
	"archive/tar"
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"math"
	"slices"
)

// tarBlock is the size of a file's header in an archive, in bytes.
const tarBlock = 512

type archiveFile struct {
	name string
	data []byte
}

// archiveOf returns a chart's archive. It depends only on the names and contents of the files, because any other
// difference would upgrade the release.
func archiveOf(files []archiveFile) ([]byte, error) {
	var packed bytes.Buffer
	w := tar.NewWriter(&packed)
	for _, f := range files {
		if err := w.WriteHeader(&tar.Header{Name: "chart/" + f.name, Mode: 0o644, Size: int64(len(f.data))}); err != nil {
			return nil, err
		}
		if _, err := w.Write(f.data); err != nil {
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
