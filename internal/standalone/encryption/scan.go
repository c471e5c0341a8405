package encryption

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
)

// plainSecret is how a Secret begins in the store: the magic number of Kubernetes' protobuf encoding,
// and the API version and kind.
const plainSecret = "k8s\x00\n\x0c\n\x02v1\x12\x06Secret"

const (
	scanChunk = 256 << 10
	// scanOverlap is the length of the longest text that scan searches for. Chunks overlap by that much,
	// so that a text is also found where it spans two chunks.
	scanOverlap = len(keyring.Prefix) + keyring.IDLength + len(":")
)

// Content says how the Secrets in some files are stored. It comes from their bytes, so it includes
// values that were deleted or overwritten but can still be recovered.
type Content struct {
	// Plaintext is set if any Secret is not encrypted.
	Plaintext bool `json:"plaintext"`
	// Keys are the keys that any Secret is encrypted with, sorted.
	Keys []keyring.ID `json:"keys,omitempty"`
}

// Uses reports whether all Secrets, if there are any, are encrypted with key.
func (c Content) Uses(key keyring.ID) bool {
	return !c.Plaintext && !slices.ContainsFunc(c.Keys, func(id keyring.ID) bool { return id != key })
}

func (c *Content) addKeys(ids ...keyring.ID) {
	for _, id := range ids {
		if i, found := slices.BinarySearch(c.Keys, id); !found {
			c.Keys = slices.Insert(c.Keys, i, id)
		}
	}
}

// scanDir scans the regular files below dir, which may be missing or in use.
func scanDir(dir string) (all Content, err error) {
	// The separator makes the walk follow dir if it is a link.
	err = filepath.WalkDir(dir+string(filepath.Separator), func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			var c Content
			c, err = scanFile(path)
			all.Plaintext = all.Plaintext || c.Plaintext
			all.addKeys(c.Keys...)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
	return all, err
}

// scanFile scans a file of the store or of the state directory.
func scanFile(path string) (Content, error) {
	if filepath.Base(filepath.Dir(path)) == "state" {
		data, err := os.ReadFile(path)
		c := Content{Plaintext: keyring.HasPlaintext(data)}
		c.scan(data)
		return c, err
	}
	f, err := os.Open(path)
	if err != nil {
		return Content{}, err
	}
	defer f.Close()
	return scanStream(f)
}

func scanStream(r io.Reader) (c Content, err error) {
	buf := make([]byte, scanOverlap+scanChunk)
	for {
		n, err := io.ReadFull(r, buf[scanOverlap:])
		c.scan(buf[:scanOverlap+n])
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return c, nil
		}
		if err != nil {
			return c, err
		}
		// The end of this chunk becomes the overlap before the next chunk.
		copy(buf, buf[scanChunk:])
	}
}

// scan adds what data reveals to c: any plaintext Secret, and the ID of each key that encrypts a value.
func (c *Content) scan(data []byte) {
	c.Plaintext = c.Plaintext || bytes.Contains(data, []byte(plainSecret))
	for {
		i := bytes.Index(data, []byte(keyring.Prefix))
		if i < 0 {
			return
		}
		if id, _, ok := keyring.Cut(data[i:]); ok {
			c.addKeys(id)
		}
		data = data[i+len(keyring.Prefix):]
	}
}
