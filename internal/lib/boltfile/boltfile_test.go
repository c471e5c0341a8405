package boltfile

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	bolt "go.etcd.io/bbolt"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const pageSize = 4096

// database returns the path of a database after random writes and deletions in nested buckets.
func database(t testing.TB, random *rand.Rand, transactions int) (string, *bolt.DB) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "db")
	db, err := bolt.Open(path, 0o600, &bolt.Options{NoSync: true, PageSize: pageSize, NoFreelistSync: random.IntN(2) == 0})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	for range transactions {
		err := db.Update(func(tx *bolt.Tx) error {
			b, err := tx.CreateBucketIfNotExists([]byte("top"))
			if err == nil {
				b, err = b.CreateBucketIfNotExists(fmt.Append(nil, random.IntN(3)))
			}
			for i := random.IntN(60); i >= 0 && err == nil; i-- {
				if key := fmt.Append(nil, random.IntN(200)); random.IntN(3) == 0 {
					err = b.Delete(key)
				} else {
					err = b.Put(key, make([]byte, random.IntN(1<<random.IntN(14))))
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return path, db
}

func content(t testing.TB, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func TestIntact(t *testing.T) {
	random := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	for i := range 30 {
		path, db := database(t, random, 2*i)
		if err := Check(path); !errors.Is(err, ErrInUse) {
			t.Errorf("while it is open: %v", err)
		}
		if err := db.Close(); err != nil {
			t.Error(err)
		}
		if err := Check(path); err != nil {
			t.Error(err)
		}
	}
	if err := Check(filepath.Join(t.TempDir(), "none")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: %v", err)
	}
}

func TestDamage(t *testing.T) {
	path, db := database(t, rand.New(rand.NewPCG(1, 0)), 20)
	intact := content(t, path)
	for name, test := range map[string]struct {
		edit func([]byte) []byte
		want error
	}{
		"pages are zeroed": {func(b []byte) []byte { clear(b[2*pageSize:]); return b }, ErrDamaged},
		"both headers":     {func(b []byte) []byte { clear(b[:2*pageSize]); return b }, ErrDamaged},
		"truncated":        {func(b []byte) []byte { return b[:3*pageSize] }, ErrDamaged},
		"text":             {func([]byte) []byte { return []byte("text") }, ErrDamaged},
		"the first header": {func(b []byte) []byte { clear(b[:pageSize]); return b }, nil},
		"the second":       {func(b []byte) []byte { clear(b[pageSize : 2*pageSize]); return b }, nil},
		"empty":            {func([]byte) []byte { return nil }, nil},
	} {
		if err := db.Close(); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, test.edit(bytes.Clone(intact)), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := Check(path); !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", name, err, test.want)
		}
	}
}

type failingDisk struct{}

func (failingDisk) ReadAt([]byte, int64) (int, error) { return 0, syscall.EIO }

func TestReadErrorIsNotDamage(t *testing.T) {
	if err := check(failingDisk{}, 1<<20); !errors.Is(err, syscall.EIO) || errors.Is(err, ErrDamaged) {
		t.Errorf("got %v", err)
	}
}

// FuzzCheck overwrites a part of a database. The check must return.
func FuzzCheck(f *testing.F) {
	path, _ := database(f, rand.New(rand.NewPCG(1, 0)), 5)
	intact := content(f, path)
	for page := range uint32(12) {
		f.Add(page*pageSize+10, []byte{0xff, 0, 0, 0, 0, 0, 0xff, 0xff})
	}
	f.Fuzz(func(_ *testing.T, offset uint32, patch []byte) {
		data := bytes.Clone(intact)
		copy(data[offset%uint32(len(data)):], patch)
		_ = check(bytes.NewReader(data), uint64(len(data)))
	})
}
