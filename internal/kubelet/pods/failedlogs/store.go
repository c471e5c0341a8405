package failedlogs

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

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

const (
	// totalLimit is the size of all retained logs, in bytes.
	totalLimit = 32 << 20
	// runLimit is the number of bytes that are retained from the end of one log.
	runLimit = 1 << 20
	// minCharge is the minimum size with which a file counts against totalLimit. It thereby also limits the
	// number of files.
	minCharge = 64 << 10
	// maxHeader bounds the first line of a file.
	maxHeader = 4 << 10

	suffix = ".log"
)

// A Store retains logs in a directory. Each run has one file: the Run as a line of JSON, followed by
// lines in the CRI's log format. A Store is safe for concurrent use.
type Store struct {
	dir   string
	open  func(path string) (*os.File, error)
	limit int64

	mu sync.Mutex // serializes changes of the directory
}

// NewStore returns a Store that creates dir when it first needs it. open opens a container's log.
func NewStore(dir string, open func(path string) (*os.File, error)) *Store {
	return &Store{dir: dir, open: open, limit: totalLimit}
}

// Save copies the end of a run's log. It first removes as many older logs as the size limit requires.
func (s *Store) Save(run Run) error {
	tail, err := s.readTail(run.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the container's process never started
	}
	if err != nil {
		return fmt.Errorf("read the log: %w", err)
	}

	header, err := json.Marshal(run)
	if err != nil {
		return err
	}
	content := slices.Concat(header, []byte("\n"), tail)

	s.mu.Lock()
	defer s.mu.Unlock()
	path := filepath.Join(s.dir, filepath.Base(run.ContainerID)+suffix)
	if _, err := os.Lstat(path); err == nil {
		return nil // an earlier kubelet process has saved it
	}
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}

	charge := max(int64(len(content)), minCharge)
	if err := s.reclaim(s.limit - charge); err != nil {
		return fmt.Errorf("remove older logs: %w", err)
	}
	return atomicfile.Write(path, content, 0o600)
}

// readTail returns the whole lines among the last runLimit bytes of a log.
func (s *Store) readTail(path string) ([]byte, error) {
	file, err := s.open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	start := max(0, info.Size()-runLimit)
	tail, err := io.ReadAll(io.NewSectionReader(file, start, runLimit))
	if start > 0 {
		_, tail, _ = bytes.Cut(tail, []byte("\n"))
	}
	return tail, err
}

// reclaim removes files until the rest count for at most budget bytes.
func (s *Store) reclaim(budget int64) error {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return err
	}
	var files []storedFile
	var remove []string
	for _, entry := range entries {
		path := filepath.Join(s.dir, entry.Name())
		file, err := readFile(path)
		switch {
		case errors.Is(err, errDamaged): // including a write that a crash has interrupted
			remove = append(remove, path)
		case err != nil:
			return err
		default:
			files = append(files, file)
		}
	}
	remove = append(remove, excess(files, budget)...)
	for _, path := range remove {
		if err := os.Remove(path); err != nil {
			return err
		}
	}
	return nil
}

// A storedFile is a retained log. Its charge is the number of bytes that count against the size limit:
// the file's size, but at least minCharge.
type storedFile struct {
	Run
	charge int64
}

// workload identifies the owner that a file counts against.
func (f storedFile) workload() string {
	owner := Owner{"Pod", f.Pod}
	if len(f.Owners) > 0 {
		owner = f.Owners[len(f.Owners)-1]
	}
	return f.Namespace + "/" + owner.Kind + "/" + owner.Name
}

// excess returns the paths of the files to remove so that the rest fit in budget. It always takes the
// oldest file of the workload that uses the most, so that a CronJob which fails every minute does not
// displace the only log of another workload.
func excess(files []storedFile, budget int64) (paths []string) {
	var total int64
	usage := map[string]int64{}
	for _, f := range files {
		total += f.charge
		usage[f.workload()] += f.charge
	}
	files = slices.SortedFunc(slices.Values(files), func(a, b storedFile) int { return a.Ended.Compare(b.Ended) })
	for total > budget && len(files) > 0 {
		victim := 0
		for i, f := range files {
			if usage[f.workload()] > usage[files[victim].workload()] {
				victim = i
			}
		}
		f := files[victim]
		total -= f.charge
		usage[f.workload()] -= f.charge
		paths = append(paths, f.Path)
		files = slices.Delete(files, victim, victim+1)
	}
	return paths
}

// List returns the runs whose logs are retained in dir, oldest first. The Path of each is a file that a
// reader of CRI logs accepts, if it skips malformed lines.
func List(dir string) ([]Run, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var runs []Run
	for _, entry := range entries {
		file, err := readFile(filepath.Join(dir, entry.Name()))
		if errors.Is(err, errDamaged) || errors.Is(err, fs.ErrNotExist) { // the Store may be changing the directory
			continue
		}
		if err != nil {
			return nil, err
		}
		runs = append(runs, file.Run)
	}
	slices.SortStableFunc(runs, func(a, b Run) int { return a.Ended.Compare(b.Ended) })
	return runs, nil
}

// errDamaged is returned by readFile for a file that is not a complete retained log.
var errDamaged = errors.New("not a retained log")

func readFile(path string) (storedFile, error) {
	if !strings.HasSuffix(path, suffix) {
		return storedFile{}, errDamaged
	}
	file, err := os.Open(path)
	if err != nil {
		return storedFile{}, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return storedFile{}, err
	}
	header, err := bufio.NewReaderSize(file, maxHeader).ReadSlice('\n')
	if err != nil {
		return storedFile{}, fmt.Errorf("%w: %w", errDamaged, err)
	}
	stored := storedFile{Run: Run{Path: path}, charge: max(info.Size(), minCharge)}
	if err := json.Unmarshal(header, &stored.Run); err != nil {
		return storedFile{}, fmt.Errorf("%w: %w", errDamaged, err)
	}
	return stored, nil
}
