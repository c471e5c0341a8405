package etcdstore

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"time"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"
)

const (
	// lockTimeout is for the database's own lock, which is uncontended while the store is locked.
	lockTimeout = time.Second
	// minFreeForNewStore is the space that a new store allocates: three log segments and the
	// initial database.
	minFreeForNewStore = 3*logSegment + 16<<20
)

// ErrDamaged is returned when the store's files are missing or corrupt.
var ErrDamaged = errors.New("the store is damaged")

// ErrDiskFull is returned when the store's filesystem has too little free space.
var ErrDiskFull = errors.New("the disk is full")

// A DamageError is an [ErrDamaged] from opening a store.
type DamageError struct {
	Dir   string
	Cause error
}

func (e *DamageError) Error() string {
	return fmt.Sprintf(`%v: open %s: %v (restore a backup with "holdfast restore FILE", or start with an empty store after "holdfast restore --empty": `+
		"objects from the manifest directory are recreated, those created through the API are lost)", ErrDamaged, e.Dir, e.Cause)
}

func (e *DamageError) Unwrap() []error { return []error{ErrDamaged, e.Cause} }

// Check reads the files of a store that is not open, and returns the damage that it finds. Opening
// the store may find more.
func Check(dir string) error {
	if !exists(dir) {
		return nil
	}
	if err := checkFormat(dir); err != nil {
		return err
	}
	return checkFiles(dir)
}

// checkFreeSpace returns an error if there is too little space for the store in dir to start. It
// first releases reserved space if that is necessary.
func checkFreeSpace(dir string, required uint64) error {
	reserved := &reserve{dir: dir}
	reserved.release(minFreeToWrite, 0)
	if free := freeBytes(dir); free < required {
		return openError(dir, fmt.Errorf("%w: %d MiB are free, %d MiB are needed", unix.ENOSPC, free>>20, required>>20))
	}
	return nil
}

// checkFiles checks the store's files before etcd opens them. etcd would treat an incomplete store
// as a new store, and it opens its database in a goroutine where corruption crashes the process.
func checkFiles(dir string) error {
	logs, err := filepath.Glob(filepath.Join(walDir(dir), "*.wal"))
	if err != nil {
		return err
	}

	_, err = os.Stat(DatabaseFile(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s is missing", DatabaseFile(dir))
	}
	if err != nil {
		return err
	}
	if len(logs) == 0 {
		return fmt.Errorf("%s contains no write-ahead log", walDir(dir))
	}

	// The two checks are independent, and the error names all damage.
	errLog := checkLog(walDir(dir))
	errDatabase := checkDatabase(DatabaseFile(dir))
	return errors.Join(errLog, errDatabase)
}

// checkLog reads the whole write-ahead log. A torn last record is not corruption, because its write
// was never acknowledged.
func checkLog(dir string) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%s: %v", dir, r)
		}
	}()
	starts, err := wal.ValidSnapshotEntries(zap.NewNop(), dir)
	if err != nil {
		return fmt.Errorf("read the log in %s: %w", dir, err)
	}
	if len(starts) == 0 { // even a new log begins with a snapshot record
		return fmt.Errorf("the log in %s has no snapshot record", dir)
	}
	return nil
}

// checkDatabase reads every page of the database. A corrupt page makes bolt panic, and a truncated
// file causes a memory fault; both are returned as errors.
func checkDatabase(file string) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%s: %v", file, r)
		}
	}()
	db, err := bolt.Open(file, 0o600, &bolt.Options{ReadOnly: true, Timeout: lockTimeout})
	if err != nil {
		return fmt.Errorf("open %s: %w", file, err)
	}

	err = db.View(func(tx *bolt.Tx) error {
		info, err := os.Stat(file)
		if err != nil {
			return err
		}
		if info.Size() < tx.Size() {
			return fmt.Errorf("%s is truncated: it has %d of %d bytes", file, info.Size(), tx.Size())
		}
		return tx.ForEach(func(_ []byte, b *bolt.Bucket) error {
			return checkKeyOrder(b)
		})
	})
	return errors.Join(err, db.Close())
}

// checkKeyOrder reads a whole bucket and checks that its keys ascend.
func checkKeyOrder(b *bolt.Bucket) error {
	var last []byte
	return b.ForEach(func(k, _ []byte) error {
		if last != nil && bytes.Compare(last, k) >= 0 {
			return fmt.Errorf("keys are out of order at %x", k)
		}
		last = k
		return nil
	})
}

// memberDir contains all of etcd's own files.
func memberDir(dir string) string { return filepath.Join(dir, "member") }

func walDir(dir string) string { return filepath.Join(memberDir(dir), "wal") }

// DatabaseFile returns the database of the store in dir. After a crash it may lag behind the log.
func DatabaseFile(dir string) string { return filepath.Join(memberDir(dir), "snap", "db") }

// openError explains why the store in dir cannot be opened, with the remedy. A full disk and a lock are
// reported separately, because the store is intact and must not be replaced.
func openError(dir string, err error) error {
	if noSpaceLeft(err) {
		return fmt.Errorf("%w: the store in %s cannot start: %w (free some space and start again; nothing is lost)", ErrDiskFull, dir, err)
	}
	if strings.Contains(err.Error(), "file already locked") { // etcd retains only the message
		return fmt.Errorf("%w: %s: %w (start again; nothing is lost)", ErrLocked, dir, err)
	}
	return &DamageError{Dir: dir, Cause: err}
}

// runError explains why a running store has stopped, with the remedy.
func runError(dir string, err error) error {
	if noSpaceLeft(err) {
		return fmt.Errorf("%w: the store in %s cannot write: %w (free some space and start again; nothing that was acknowledged is lost, and pods keep running)", ErrDiskFull, dir, err)
	}
	return fmt.Errorf("the store in %s failed: %w (check the kernel log for disk errors, and start again)", dir, err)
}

// noSpaceLeft reports whether err was caused by a full disk. Some of etcd's errors retain only the
// message.
func noSpaceLeft(err error) bool {
	return errors.Is(err, unix.ENOSPC) || strings.Contains(err.Error(), unix.ENOSPC.Error())
}

// ext4 retains a fiftieth of its blocks, and at most 4096, even from root.
const ext4InternalShare, ext4InternalBlocks = 50, 4096

// freeBytes returns the space that root can use on the filesystem of dir, or a huge value if it is
// unknown.
func freeBytes(dir string) uint64 {
	var disk unix.Statfs_t
	if unix.Statfs(dir, &disk) != nil {
		return 1 << 62
	}
	blocks := disk.Bfree // including those reserved for root
	if disk.Type == unix.EXT4_SUPER_MAGIC {
		// ext4 counts as free the blocks that it retains for its own metadata.
		internal := min(disk.Blocks/ext4InternalShare, ext4InternalBlocks, blocks)
		blocks = max(blocks-internal, disk.Bavail)
	}
	return blocks * uint64(disk.Bsize)
}
