package archive

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"time"
)

// Write writes a backup without volumes. content yields the index's files, one after the other.
func Write(w io.Writer, index Index, content io.Reader) error {
	index.Fit()
	zip := gzip.NewWriter(w)
	if err := WriteUncompressed(zip, index, content); err != nil {
		return err
	}
	return zip.Close()
}

// WriteUncompressed is Write for a repository, which compresses by itself. The caller fits the index.
func WriteUncompressed(w io.Writer, index Index, content io.Reader) error {
	index.Version = StateVersion
	archive := tar.NewWriter(w)
	if err := writeState(archive, index, content); err != nil {
		return err
	}
	return archive.Close()
}

// writeState writes the index, and then its files, whose content it reads one after the other.
func writeState(archive *tar.Writer, index Index, content io.Reader) error {
	head, err := json.MarshalIndent(index, "", "  ")
	if err != nil {
		return err
	}
	if len(head) > indexLimit {
		// No restore could read the backup, which must not take the place of an earlier one.
		return fmt.Errorf("the index of the backup would have %d bytes, and the limit is %d", len(head), indexLimit)
	}
	indexEntry := Entry{Name: indexName, Mode: 0o600, Size: int64(len(head))}
	if err := writeFile(archive, indexEntry, bytes.NewReader(head), index.Created); err != nil {
		return err
	}

	for _, e := range index.Files {
		if err := writeFile(archive, e, content, index.Created); err != nil {
			return fmt.Errorf("%s: %w", e.Name, err)
		}
	}
	return nil
}

func writeFile(archive *tar.Writer, e Entry, content io.Reader, created time.Time) error {
	err := archive.WriteHeader(&tar.Header{
		Typeflag: tar.TypeReg,
		Name:     e.Name,
		Mode:     int64(e.Mode),
		Size:     e.Size,
		ModTime:  created,
	})
	if err != nil {
		return err
	}
	_, err = io.CopyN(archive, content, e.Size)
	return err
}
