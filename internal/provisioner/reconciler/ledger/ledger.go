// Package ledger persists the records of volumes on the node's disk, one file each, and locks the
// discovery directories against a second provisioner.
//
// Records are not stored in the API, because they must outlive a manually deleted PV, and because
// upstream's RBAC does not permit changing a PV. They are written to a state directory or, without
// one, to the discovery directory, which is the only durable location in upstream's DaemonSet.
//
// A Ledger is safe for concurrent use, but each record has one writer at a time.
package ledger

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// Subdir contains the records in a state directory or a discovery directory.
const Subdir = localvolume.RecordsDir

const (
	version     = 1
	maxFileSize = 1 << 20 // bytes
	// hangThreshold is how long a disk operation may block before Healthy reports it.
	hangThreshold = 15 * time.Second
)

// ErrLocked is returned when another provisioner has locked a directory.
var ErrLocked = errors.New("another provisioner on this node uses it; this one takes over when that one stops")

// stored is the content of a file.
type stored struct {
	Version int `json:"version"`
	// Generation counts the saves. It identifies the newer of the two copies that a crash can leave
	// when a record moves to another directory.
	Generation int64 `json:"generation"`
	lifecycle.Record

	file string
}

// A Ledger stores the records of all directories that it has acquired.
type Ledger struct {
	stateDir string

	acquiring sync.Mutex // guards locks
	locks     []filelock.Lock

	mu      sync.RWMutex // guards records
	records map[string]*stored

	// operations has an entry for each disk operation in progress. The key is its start, a *time.Time
	// that is unique as a pointer, and the value is its directory.
	operations sync.Map
}

// New returns a ledger that writes to stateDir, which may be empty.
func New(stateDir string) *Ledger {
	return &Ledger{stateDir: stateDir, records: map[string]*stored{}}
}

// HasState reports whether records were ever written to the state directory.
func (l *Ledger) HasState() bool {
	_, err := os.Stat(filepath.Join(l.stateDir, Subdir))
	return l.stateDir != "" && err == nil
}

// Acquire locks the state directory and the given discovery directories until Close, and loads
// their records. Directories that are already locked are skipped. Errors match ErrLocked, or
// fs.ErrNotExist for a missing directory.
func (l *Ledger) Acquire(dirs ...string) error {
	done := l.track(cmp.Or(l.stateDir, strings.Join(dirs, ", ")))
	defer done()

	l.acquiring.Lock()
	defer l.acquiring.Unlock()
	if l.stateDir != "" {
		if err := os.MkdirAll(l.stateDir, 0o700); err != nil {
			return fmt.Errorf("create the state directory: %w", err)
		}
		dirs = append([]string{l.stateDir}, dirs...)
	}

	for _, dir := range dirs {
		if err := l.acquireLocked(dir); err != nil {
			return fmt.Errorf("acquire %s: %w", dir, err)
		}
	}
	return nil
}

// Load is a read-only Acquire: it loads the records without locking, creating or removing anything.
// The ledger must not be written to before Acquire.
func (l *Ledger) Load(dirs ...string) error {
	if l.stateDir != "" {
		dirs = append([]string{l.stateDir}, dirs...)
	}
	for _, dir := range dirs {
		if err := l.load(filepath.Join(dir, Subdir), false); err != nil {
			return err
		}
	}
	return nil
}

// track registers a disk operation until done is called.
func (l *Ledger) track(dir string) (done func()) {
	start := new(time.Now())
	l.operations.Store(start, dir)
	return func() { l.operations.Delete(start) }
}

// Healthy returns an error while a disk operation has been blocked for a long time. It never blocks.
func (l *Ledger) Healthy() error {
	for start, dir := range l.operations.Range {
		if time.Since(*start.(*time.Time)) > hangThreshold {
			return fmt.Errorf("the records in %s have not responded for more than %s; no volume is offered or wiped until they do", dir, hangThreshold)
		}
	}
	return nil
}

func (l *Ledger) acquireLocked(dir string) error {
	f, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	// Compare by inode: a directory may have two paths, or be replaced at one.
	if slices.ContainsFunc(l.locks, func(lock filelock.Lock) bool { return sameFile(lock.File, f) }) {
		return f.Close()
	}

	lock, err := filelock.Take(f)
	if errors.Is(err, filelock.ErrLocked) {
		return ErrLocked
	}
	if err != nil {
		return err
	}
	if err := l.load(filepath.Join(dir, Subdir), true); err != nil {
		return errors.Join(err, lock.Close())
	}
	l.locks = append(l.locks, lock)
	return nil
}

func sameFile(a, b *os.File) bool {
	infoA, errA := a.Stat()
	infoB, errB := b.Stat()
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

// Close releases the directories.
func (l *Ledger) Close() (err error) {
	l.acquiring.Lock()
	defer l.acquiring.Unlock()
	for _, lock := range l.locks {
		err = errors.Join(err, lock.Close())
	}
	l.locks = nil
	return err
}

// load loads all records of dir, or none on error. If removeOutdated is set, it removes the older
// file of a record that has two. The caller must then have locked the directory.
func (l *Ledger) load(dir string, removeOutdated bool) error {
	if err := checkPrivate(dir); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	files, err := os.ReadDir(dir)
	if err != nil {
		return err
	}

	var loaded []*stored
	for _, f := range files {
		id, ok := strings.CutSuffix(f.Name(), ".json")
		if !ok {
			continue // left by an interrupted write
		}
		file := filepath.Join(dir, f.Name())
		data, _, err := regularfile.ReadAll(file, maxFileSize)
		if err != nil {
			return err
		}
		s, err := decode(data)
		if err != nil {
			return fmt.Errorf("record %s: %w; if you remove it, its volume counts as new", file, err)
		}
		s.ID = id
		s.file = file
		loaded = append(loaded, s)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range loaded {
		older := cmp.Or(l.records[s.ID], &stored{})
		if older.Generation > s.Generation {
			s, older = older, s
		}
		l.records[s.ID] = s
		if removeOutdated {
			err = errors.Join(err, s.supersede(older))
		}
	}
	return err
}

func decode(data []byte) (*stored, error) {
	s, err := statefile.Decode[stored]("the record", data, version)
	if err != nil {
		return nil, err
	}
	switch s.Phase {
	case lifecycle.PhaseClean, lifecycle.PhaseOffered, lifecycle.PhaseUsed, lifecycle.PhaseWiping, lifecycle.PhaseWiped, lifecycle.PhaseUnsure:
		return &s, nil
	}
	return nil, fmt.Errorf("unknown phase %q", s.Phase)
}

// checkPrivate rejects a directory that other users can write to: a record can trigger a wipe and
// names the command to run.
func checkPrivate(dir string) error {
	info, err := os.Lstat(dir)
	if err != nil {
		return err
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	isOwnDir := ok && info.IsDir() && int(stat.Uid) == os.Geteuid()
	isWritableByOthers := info.Mode()&0o022 != 0
	if !isOwnDir || isWritableByOthers {
		return fmt.Errorf("%s must be a directory that only user %d can write to", dir, os.Geteuid())
	}
	return nil
}

// createPrivate durably creates dir unless it exists.
func createPrivate(dir string) error {
	if err := os.Mkdir(dir, 0o700); errors.Is(err, fs.ErrExist) {
		return checkPrivate(dir)
	} else if err != nil {
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(dir))
}

// Select returns the matching records, sorted by ID. match must neither retain nor modify its
// argument.
func (l *Ledger) Select(match func(*lifecycle.Record) bool) (records []lifecycle.Record) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	for _, s := range l.records {
		if match(&s.Record) {
			records = append(records, s.Record)
		}
	}
	slices.SortFunc(records, func(a, b lifecycle.Record) int { return cmp.Compare(a.ID, b.ID) })
	return records
}

// Save writes r and returns it with its ID. Once it has returned without an
// error, the record survives a power cut.
func (l *Ledger) Save(r lifecycle.Record) (lifecycle.Record, error) {
	if r.ID == "" {
		r.ID = rand.Text()
	}
	old := l.get(r.ID)
	dir := filepath.Join(cmp.Or(l.stateDir, r.Class.MountDir), Subdir)
	done := l.track(filepath.Dir(dir))
	defer done()

	s := &stored{Version: version, Generation: old.Generation + 1, Record: r, file: filepath.Join(dir, r.ID+".json")}
	if err := s.write(); err != nil {
		// Report only the errno: the name of the temporary file differs every time.
		if errno, ok := errors.AsType[syscall.Errno](err); ok {
			err = errno
		}
		return r, fmt.Errorf("record the volume's state in %s (--state-dir sets the place): %w", dir, err)
	}

	l.mu.Lock()
	l.records[r.ID] = s
	l.mu.Unlock()
	return r, s.supersede(old)
}

// supersede removes an older copy of s, provided that s is in another file.
func (s *stored) supersede(old *stored) error {
	if old.file == "" || old.file == s.file {
		return nil
	}
	// Without a readable new copy the old copy is retained. Two paths may also lead to one file.
	mine, err := os.Stat(s.file)
	if err != nil {
		return nil // the generation identifies the newer copy
	}
	if other, err := os.Stat(old.file); err == nil && os.SameFile(mine, other) {
		return nil
	}
	return remove(old.file)
}

func (s *stored) write() error {
	if err := createPrivate(filepath.Dir(s.file)); err != nil {
		return err
	}
	return statefile.Save(s.file, s)
}

// Delete removes a record, if it exists.
func (l *Ledger) Delete(id string) error {
	file := l.get(id).file
	done := l.track(filepath.Dir(filepath.Dir(file)))
	defer done()

	if err := remove(file); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.records, id)
	return nil
}

func (l *Ledger) get(id string) *stored {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return cmp.Or(l.records[id], &stored{})
}

func remove(file string) error {
	if err := os.Remove(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove a record: %w", err)
	}
	return nil
}
