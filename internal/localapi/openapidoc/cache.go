package openapidoc

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/klauspost/compress/gzip"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

// maxSizeHint bounds what a damaged file can cause to be allocated in advance.
const maxSizeHint = 8 << 20

// An item is one entry of the cache: the document or fragment that a [source] builds, in one format.
type item struct {
	id     string
	format format
	// build is called with cache.building locked.
	build func() ([]byte, error)
}

func (it item) fileName() string { return it.id + "." + string(it.format) + ".gz" }

// A cache stores items compressed. The checksum of gzip detects damage.
type cache struct {
	dir      string // empty: memory only
	diskFull func() bool
	log      *slog.Logger

	// building serializes builds, which need much memory, and changes to dir.
	building sync.Mutex

	mu sync.Mutex
	// unwritten contains, by file name, the compressed items that could not be written to dir. It is
	// guarded by mu.
	unwritten map[string][]byte
}

func newCache(dir string, diskFull func() bool, log *slog.Logger) *cache {
	return &cache{dir: dir, diskFull: diskFull, log: log, unwritten: map[string][]byte{}}
}

// get returns an item, which it builds if necessary. It may overwrite buffer, which may be nil,
// and use it for the result.
func (c *cache) get(it item, buffer []byte) ([]byte, error) {
	if data, err := c.read(it, buffer); err == nil {
		return data, nil
	}
	c.building.Lock()
	defer c.building.Unlock()
	return c.getLocked(it)
}

func (c *cache) getLocked(it item) ([]byte, error) {
	if data, err := c.read(it, nil); err == nil {
		return data, nil
	}
	data, err := it.build()
	if err != nil {
		return nil, err
	}

	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, err = w.Write(data)
	if err := errors.Join(err, w.Close()); err != nil {
		return nil, fmt.Errorf("compress a document: %w", err)
	}
	if !c.writeLocked(it, compressed.Bytes()) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.unwritten[it.fileName()] = bytes.Clone(compressed.Bytes())
	}
	return data, nil
}

// writeLocked reports whether it wrote the file.
func (c *cache) writeLocked(it item, compressed []byte) bool {
	if c.dir == "" || c.diskFull() {
		return false
	}
	err := os.MkdirAll(c.dir, 0o700)
	if err == nil {
		err = atomicfile.Write(filepath.Join(c.dir, it.fileName()), compressed, 0o600)
	}
	if err != nil {
		c.log.Warn("cannot write an OpenAPI document; retaining it in memory", "dir", c.dir, "err", err)
	}
	return err == nil
}

func (c *cache) inMemory(it item) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.unwritten[it.fileName()]
}

func (c *cache) has(it item) bool {
	_, err := os.Stat(filepath.Join(c.dir, it.fileName()))
	return err == nil || c.inMemory(it) != nil
}

func (c *cache) read(it item, buffer []byte) ([]byte, error) {
	compressed := c.inMemory(it)
	if compressed == nil {
		if c.dir == "" {
			return nil, fs.ErrNotExist
		}
		var err error
		compressed, err = os.ReadFile(filepath.Join(c.dir, it.fileName()))
		if err != nil {
			return nil, err
		}
	}

	r, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return nil, err
	}

	// A gzip file ends with the size of its content.
	size := binary.LittleEndian.Uint32(compressed[len(compressed)-4:])
	data := bytes.NewBuffer(buffer[:0])
	data.Grow(int(min(size, maxSizeHint)) + bytes.MinRead)
	_, err = data.ReadFrom(r)
	return data.Bytes(), err
}

// retain removes everything but the items with the given IDs.
func (c *cache) retain(ids sets.Set[string]) {
	outdated := func(fileName string) bool {
		id, _, _ := strings.Cut(fileName, ".")
		return !ids.Has(id)
	}
	c.building.Lock()
	defer c.building.Unlock()
	c.mu.Lock()
	maps.DeleteFunc(c.unwritten, func(fileName string, _ []byte) bool { return outdated(fileName) })
	c.mu.Unlock()

	files, _ := os.ReadDir(c.dir) // it may not exist, and writeLocked reports other errors
	for _, file := range files {
		if !outdated(file.Name()) {
			continue
		}
		if err := os.Remove(filepath.Join(c.dir, file.Name())); err != nil {
			c.log.Warn("cannot remove an outdated OpenAPI document", "err", err)
		}
	}
}
