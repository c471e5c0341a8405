package treetar

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
)

// The limits of a sample.
const (
	sampleFiles = 100
	sampleBytes = 32 << 20
)

// A Sample is a random choice among the settled files of an inventory.
type Sample struct{ records []*record }

// Sample chooses files with which a copy of the tree can be tested.
func (i *Inventory) Sample() (s Sample) {
	left := int64(sampleBytes)
	for _, n := range rand.Perm(len(i.records)) {
		if r := i.records[n]; r.settled && r.hasContent() && r.size <= left && len(s.records) < sampleFiles {
			s.records = append(s.records, r)
			left -= r.size
		}
	}
	return s
}

// Paths returns the files, relative to the top of the tree.
func (s Sample) Paths() (paths []string) {
	for _, r := range s.records {
		paths = append(paths, r.path)
	}
	return paths
}

// Compare returns an error if the directory copies lacks the content of a file whose original in dir is unchanged.
func (s Sample) Compare(dir, copies string) error {
	originals, err := openTop(dir)
	if err != nil {
		return err
	}
	defer originals.Close()
	for _, r := range s.records {
		want, err := hashOriginal(originals, r)
		if err != nil {
			continue // The original has changed or is unreadable, which says nothing about the copy.
		}
		got, err := hashFile(copies, r.path)
		if err != nil {
			return err
		}
		if !bytes.Equal(got, want) {
			return fmt.Errorf("the stored file %q differs from its unchanged original", r.path)
		}
	}
	return nil
}

func hashOriginal(originals *os.File, r *record) ([]byte, error) {
	file, err := openOriginal(originals, r)
	if err != nil {
		return nil, err
	}
	defer file.Close() //nolint:errcheck // nothing is written
	return hashOf(io.NewSectionReader(file, 0, r.size))
}

func hashFile(dir, name string) ([]byte, error) {
	file, err := os.OpenInRoot(dir, name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return hashOf(file)
}

func hashOf(r io.Reader) ([]byte, error) {
	hash := sha256.New()
	_, err := io.Copy(hash, r)
	return hash.Sum(nil), err
}
