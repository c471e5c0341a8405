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

const (
	// maxEntries limits the selected files, links and directories.
	maxEntries = 10_000
	// maxObjects limits a pack, which has at least all directories of the commit.
	maxObjects = 200_000
)

func errTooLarge(maxBytes int64) error {
	return rejectf("the files of the commit are larger than %.4g MiB (manifestRepository.maxBytes)", float64(maxBytes)/(1<<20))
}

// readPack downloads a pack, and decodes it into objects if they fit into maxBytes.
func readPack(r io.Reader, objects *memory.Storage, maxBytes int64) error {
	pack, err := io.ReadAll(io.LimitReader(r, maxBytes+1))
	if err != nil {
		return fmt.Errorf("download the commit: %w", err)
	}
	if int64(len(pack)) > maxBytes {
		return errTooLarge(maxBytes)
	}
	if err := checkSizes(pack, maxBytes); err != nil {
		return fmt.Errorf("read the server's pack: %w", err)
	}

	if err := packfile.UpdateObjectStorage(objects, bytes.NewReader(pack)); err != nil {
		return fmt.Errorf("read the server's pack: %w", err)
	}
	return nil
}

// checkSizes adds up the sizes that the objects of a pack declare. A small pack can hold gigabytes, so
// this must precede their decoding.
func checkSizes(pack []byte, maxBytes int64) error {
	scanner := packfile.NewScanner(bytes.NewReader(pack))
	_, count, err := scanner.Header()
	if err != nil {
		return err
	}
	if count > maxObjects {
		return rejectf("the commit has more than %d files and directories", maxObjects)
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
