package main

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/go-git/go-git/v5/plumbing/format/packfile"
	"github.com/go-git/go-git/v5/storage/memory"
)

// maxEntries limits the files, links and directories of a commit.
const maxEntries = 10_000

var errTooManyEntries = rejectf("the commit has more than %d files and directories", maxEntries)

func errTooLarge(maxBytes int64) error {
	return rejectf("the files of the commit are larger than %.4g MiB (manifestRepository.maxBytes)", float64(maxBytes)/(1<<20))
}

// readPack downloads a pack, and decodes it in memory if its objects fit into maxBytes.
func readPack(r io.Reader, maxBytes int64) (*memory.Storage, error) {
	pack, err := io.ReadAll(io.LimitReader(r, maxBytes+1))
	if err != nil {
		return nil, fmt.Errorf("download the commit: %w", err)
	}
	if int64(len(pack)) > maxBytes {
		return nil, errTooLarge(maxBytes)
	}
	if err := checkSizes(pack, maxBytes); err != nil {
		return nil, fmt.Errorf("read the server's pack: %w", err)
	}

	objects := memory.NewStorage()
	if err := packfile.UpdateObjectStorage(objects, bytes.NewReader(pack)); err != nil {
		return nil, fmt.Errorf("read the server's pack: %w", err)
	}
	return objects, nil
}

// checkSizes adds up the sizes that the objects of a pack declare. A small pack can hold gigabytes, so
// this must precede their decoding.
func checkSizes(pack []byte, maxBytes int64) error {
	scanner := packfile.NewScanner(bytes.NewReader(pack))
	_, count, err := scanner.Header()
	if err != nil {
		return err
	}
	const otherObjects = 3 // the tag, the commit and its top directory
	if count > maxEntries+otherObjects {
		return errTooManyEntries
	}

	left := uint64(maxBytes)
	for range count {
		header, err := scanner.NextObjectHeader()
		if err != nil {
			return err
		}
		size := uint64(header.Length)
		if header.Type.IsDelta() && size <= left {
			size, err = sizeAfterDelta(scanner)
			if err != nil {
				return err
			}
		}
		if size > left {
			return errTooLarge(maxBytes)
		}
		left -= size
	}
	return nil
}

// sizeAfterDelta returns the size of the object that the scanner's next delta produces. A delta begins
// with the sizes of its base and of its result.
func sizeAfterDelta(scanner *packfile.Scanner) (uint64, error) {
	var delta bytes.Buffer
	if _, _, err := scanner.NextObject(&delta); err != nil {
		return 0, err
	}
	if _, err := binary.ReadUvarint(&delta); err != nil {
		return 0, errors.New("invalid delta")
	}
	return binary.ReadUvarint(&delta)
}
