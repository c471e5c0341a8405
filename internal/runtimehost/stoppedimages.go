package runtimehost

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"time"

	"go.etcd.io/bbolt"

	"github.com/holdfast-dev/holdfast/internal/lib/boltfile"
)

// LoadedSince returns the names of the images that were loaded or imported into the private containerd of a node
// after a time, except for the built-in images. It reads containerd's database, so containerd must be stopped.
func LoadedSince(rootDir string, since time.Time) (names []string, err error) {
	path := Config{RootDir: rootDir}.store().metadataDB()
	if info, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) || (err == nil && info.Size() == 0) {
		return nil, nil
	}
	if err := boltfile.Check(path); err != nil { // bbolt panics on a damaged file.
		return nil, err
	}
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true, Timeout: time.Second})
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	defer func() { err = errors.Join(err, db.Close()) }()

	// The package core/metadata of containerd documents this schema.
	err = db.View(func(tx *bbolt.Tx) error {
		images := nestedBucket(tx.Bucket([]byte("v1")), criNamespace, "images")
		if images == nil {
			return nil
		}
		return images.ForEachBucket(func(key []byte) error {
			name, image := string(key), images.Bucket(key)
			labels := nestedBucket(image, "labels")
			isPinned := labels != nil && string(labels.Get([]byte(pinLabel))) == pinValue
			if !isPinned || name == PauseImage || name == DemoImage || strings.HasPrefix(name, "sha256:") {
				return nil
			}
			var updated time.Time
			if err := updated.UnmarshalBinary(image.Get([]byte("updatedat"))); err != nil {
				return fmt.Errorf("read the time of image %s in %s: %w", name, path, err)
			}
			if updated.After(since) {
				names = append(names, name)
			}
			return nil
		})
	})
	return names, err
}

// nestedBucket returns the bucket at a path below b, or nil. b may be nil.
func nestedBucket(b *bbolt.Bucket, path ...string) *bbolt.Bucket {
	for _, name := range path {
		if b == nil {
			return nil
		}
		b = b.Bucket([]byte(name))
	}
	return b
}
