package journal

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

const (
	// runLimit is the number of bytes that are retained from the end of one log.
	runLimit = 1 << 20
	// maxHeader bounds the first line of a file.
	maxHeader = 4 << 10

	suffix = ".log"
)

// A Store is the journal's directory. Each exit has one file: the Exit as a line of JSON, followed by
// lines in the CRI's log format. A Store is safe for concurrent use.
type Store struct {
	dir   string
	open  func(path string) (*os.File, error)
	limit int64

	load sync.Once
	// exits is replaced as a whole, so that a slow disk delays no reader.
	exits atomic.Pointer[[]Exit]
	mu    sync.Mutex // serializes Add
}

// NewStore returns a Store that creates dir when it first needs it. open opens a container's log.
func NewStore(dir string, open func(path string) (*os.File, error)) *Store {
	return &Store{dir: dir, open: open, limit: totalLimit}
}

// Exits returns the exits, oldest first. The caller must not modify them.
func (s *Store) Exits() []Exit {
	s.load.Do(func() {
		// A directory that cannot be read or cleaned fails the next Add, which reports it.
		exits, damaged, _ := scan(s.dir)
		for _, path := range damaged {
			_ = os.Remove(path)
		}
		s.exits.Store(&exits)
	})
	return *s.exits.Load()
}

// Add records an exit with the end of the log at its Path, unless the journal has that run already.
// Only the death of the sandbox, which may become known later, replaces the recorded cause.
// After an error, the exit is still among Exits until the process ends.
func (s *Store) Add(exit Exit) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	exits := s.Exits()
	if i := slices.IndexFunc(exits, exit.isSameRun); i >= 0 {
		if exit.EndedBy != Sandbox || exits[i].EndedBy == Sandbox {
			return nil
		}
		exits = slices.Concat(exits[:i], exits[i+1:])
	}

	exit = exit.counted(exits)
	header, err := json.Marshal(exit)
	if err != nil {
		return err
	}
	log, errLog := s.readLog(exit.Path) // An exit is worth recording without its log.
	content := slices.Concat(header, []byte("\n"), log)
	exit.Path = filepath.Join(s.dir, filepath.Base(exit.ContainerID)+suffix)
	exit.size = int64(len(content))

	exits, removed := trim(exits, exit, s.limit)
	exits = append(exits, exit)
	sortByTime(exits)
	s.exits.Store(&exits)

	errs := []error{errLog}
	for _, old := range removed {
		if err := os.Remove(old.Path); !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	err = os.MkdirAll(s.dir, 0o700)
	if err == nil {
		err = atomicfile.Write(exit.Path, content, 0o600)
	}
	return errors.Join(append(errs, err)...)
}

// readLog returns the end of a container's log. If the log has just been rotated, that includes the end of
// the rotated file, which is not compressed yet.
func (s *Store) readLog(path string) ([]byte, error) {
	if path == "" {
		return nil, nil
	}
	files, _ := fs.Glob(os.DirFS(filepath.Dir(path)), filepath.Base(path)+".*[0-9]") // The name is a number and ".log".
	var log []byte
	for _, name := range slices.Backward(append(files, filepath.Base(path))) {
		tail, whole, err := s.readTail(filepath.Join(filepath.Dir(path), name), runLimit-int64(len(log)))
		if errors.Is(err, fs.ErrNotExist) {
			continue // The process never started, or a rotation is in progress.
		}
		if err != nil {
			return log, fmt.Errorf("read the log: %w", err)
		}
		log = append(tail, log...)
		if !whole {
			break
		}
	}
	return log, nil
}

// readTail returns the complete lines among the last limit bytes of a file, and whether those are all.
func (s *Store) readTail(path string, limit int64) (tail []byte, whole bool, err error) {
	file, err := s.open(path)
	if err != nil {
		return nil, false, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, false, err
	}
	start := max(0, info.Size()-limit)
	tail, err = io.ReadAll(io.NewSectionReader(file, start, limit))
	if start > 0 {
		_, tail, _ = bytes.Cut(tail, []byte("\n"))
	}
	return tail, start == 0, err
}

// List returns the exits in dir, oldest first. The Path of each is a file that a reader of CRI logs
// accepts, if it skips malformed lines.
func List(dir string) ([]Exit, error) {
	exits, _, err := scan(dir)
	return exits, err
}

// scan returns the exits in dir, and the paths of its other files, such as those of interrupted writes.
func scan(dir string) (exits []Exit, damaged []string, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil, nil
	}
	errs := []error{err}
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		switch exit, err := readFile(path); {
		case err == nil:
			exits = append(exits, exit)
		case errors.Is(err, errDamaged):
			damaged = append(damaged, path)
		case !errors.Is(err, fs.ErrNotExist): // A Store may be changing the directory.
			errs = append(errs, err)
		}
	}
	sortByTime(exits)
	return exits, damaged, errors.Join(errs...)
}

func sortByTime(exits []Exit) {
	slices.SortStableFunc(exits, func(a, b Exit) int { return a.Ended.Compare(b.Ended) })
}

// errDamaged is returned by readFile for a file that does not begin with an Exit.
var errDamaged = errors.New("not a file of the journal")

func readFile(path string) (Exit, error) {
	if !strings.HasSuffix(path, suffix) {
		return Exit{}, errDamaged
	}
	file, err := os.Open(path)
	if err != nil {
		return Exit{}, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return Exit{}, err
	}
	header, err := bufio.NewReaderSize(file, maxHeader).ReadSlice('\n')
	if err != nil {
		return Exit{}, fmt.Errorf("%w: %w", errDamaged, err)
	}
	exit := Exit{Path: path, size: info.Size()}
	if err := json.Unmarshal(header, &exit); err != nil {
		return Exit{}, fmt.Errorf("%w: %w", errDamaged, err)
	}
	if exit.Count == 0 { // Release 0.4.0 did not count.
		exit.First, exit.Count = exit.Ended, 1
	}
	return exit, nil
}
