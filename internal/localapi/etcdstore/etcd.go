package etcdstore

import (
	"cmp"
	"context"
	"errors"
	"expvar"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
)

const (
	// maxSocketPath is the longest path in a sockaddr_un, without the final 0.
	maxSocketPath = 107
	// storeQuota is the size to which the database may grow. It is far above what one node's objects need.
	// The [guard] enforces it.
	storeQuota = 256 << 20
	// snapshotEntries and catchUpEntries bound the log that etcd retains: the entries between two of its
	// snapshots, and the entries that remain after a snapshot. The default of 10,000 serves followers, and
	// there are none.
	snapshotEntries, catchUpEntries = 500, 50
	// logSegment is the size of a log file, of which etcd preallocates two or three. The default of
	// 64 MB would dominate a small host's store.
	logSegment = 4 << 20
	// batchInterval and batchLimit are the time and the number of writes after which the log is
	// committed to the database. Acknowledged writes are in the log, which is synced each time, so
	// large values only lengthen the replay after a crash. The default of 100 ms writes about 40
	// KiB per update and wakes ten times a second.
	batchInterval, batchLimit = 30 * time.Second, 500
	// tick is raft's clock period. No peer needs heartbeats, and elect does not wait for a tick.
	tick = time.Second
	// electInterval is the time between election attempts at startup.
	electInterval = 5 * time.Millisecond
)

// A Store is a single-member etcd in this process. Its methods may be called concurrently.
type Store struct {
	server *embed.Etcd
	dir    string
	socket string
	quota  int64
	log    *slog.Logger
	crash  *crash
	guard  *guard
	// lock is the lock on dir. It is nil unless the Store comes from Open.
	lock io.Closer

	// The fields below are owned by maintain.
	retention retention
	// allocated is the length of the database file that preallocate has allocated.
	allocated int64
	// compactedAt is when the last early compaction began, which drops all history to free space.
	compactedAt time.Time
	// compactedSize is the number of bytes that were in use after that compaction.
	compactedSize int64
}

// etcdQuota returns etcd's own quota, which is only a backstop. It counts history and free pages,
// and rejects every update, including those that deletions begin with.
func etcdQuota(quota int64) int64 { return 2 * quota }

// setLogSegment sets the size of etcd's log files. It runs once per process, because the size is a global
// of etcd.
var setLogSegment = sync.OnceFunc(func() { wal.SegmentSizeBytes = logSegment })

// Config configures a Store. Dir, RunDir and Log are required.
type Config struct {
	Dir    string // contains the data
	RunDir string // contains the socket; created with mode 0700
	quota  int64  // maximum size of the database in bytes; default: storeQuota
	Log    *slog.Logger
	elect  time.Duration // default: electInterval
	// HasServed is set if clients may know revisions of a store in Dir. If that store is missing, its
	// replacement begins above them.
	HasServed bool
}

// startExisting checks the store in a locked directory, and starts it.
func startExisting(ctx context.Context, cfg Config) (*Store, error) {
	if err := checkFreeSpace(cfg.Dir, minFreeToWrite); err != nil {
		return nil, err
	}
	if err := checkFiles(cfg.Dir); err != nil {
		return nil, openError(cfg.Dir, err)
	}
	if err := awaitLogUnlocked(ctx, cfg.Dir); err != nil {
		return nil, err
	}
	return startEtcd(ctx, cfg)
}

// startEtcd starts etcd in a locked directory and waits until it accepts writes.
func startEtcd(ctx context.Context, cfg Config) (*Store, error) {
	setLogSegment()
	cfg.quota = cmp.Or(cfg.quota, storeQuota)
	if err := os.MkdirAll(cfg.RunDir, 0o700); err != nil {
		return nil, fmt.Errorf("create the directory of the store's socket: %w", err)
	}
	socket := filepath.Join(cfg.RunDir, "etcd.sock")
	if len(socket) > maxSocketPath {
		return nil, fmt.Errorf("the path of the store's socket, %s, is longer than %d bytes: choose a shorter run directory", socket, maxSocketPath)
	}

	crash := newCrash()
	server, err := launch(etcdConfig(cfg, socket, zapLogger(cfg.Log, crash)), crash)
	if err != nil {
		return nil, openError(cfg.Dir, err)
	}
	s := &Store{server: server, dir: cfg.Dir, socket: socket, log: cfg.Log, quota: cfg.quota, crash: crash}
	if err := s.elect(ctx, cmp.Or(cfg.elect, electInterval)); err != nil {
		s.stop()
		return nil, err
	}
	if err := os.Chmod(socket, 0o600); err != nil {
		s.stop()
		return nil, fmt.Errorf("protect the store's socket: %w", err)
	}
	// The database records its storage version with the first commit.
	server.Server.Backend().ForceCommit()
	s.guard = newGuard(s)
	s.preallocate()
	if len(server.Server.Alarms()) > 0 {
		s.guard.alarm.Store(true)
		// An alarm outlives the process, even if the store is below its quota now. The API cannot start
		// until the alarm is cleared. After a failure, maintenance retries.
		client := s.Client()
		defer func() { _ = client.Close() }() // returns only its own cancellation
		if err := s.reclaim(ctx, client); err != nil {
			s.log.Warn("store maintenance failed; will retry", "err", err)
		}
	}
	return s, nil
}

// launch starts etcd. Some kinds of corruption make it panic, in this or another goroutine. Both
// are returned as an error; whatever had started is left to the imminent exit of the process.
func launch(cfg *embed.Config, crash *crash) (*embed.Etcd, error) {
	type result struct {
		server *embed.Etcd
		err    error
	}
	launched := make(chan result, 1)
	go func() {
		defer func() {
			if r := recover(); r != nil {
				launched <- result{nil, fmt.Errorf("%v", r)}
			}
		}()
		server, err := embed.StartEtcd(cfg)
		launched <- result{server, err}
	}()
	select {
	case r := <-launched:
		return r.server, r.err
	case <-crash.done:
		return nil, crash.err
	}
}

// elect makes the only member the leader and waits until it serves, instead of waiting for an
// election timeout. It sends the message by which a leader transfers leadership.
//
// It first waits until raft has marked the whole log as applied. Before that, raft scans the
// unapplied entries at each election, and panics if etcd has already compacted them.
func (s *Store) elect(ctx context.Context, interval time.Duration) error {
	self := uint64(s.server.Server.MemberID())
	replayDone := make(chan struct{})
	pollCtx, stop := context.WithCancel(ctx)
	defer stop()
	// If raft has crashed, replayed blocks, and this goroutine ends with the process.
	go func() {
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for !replayed(self) {
			select {
			case <-ticker.C:
			case <-pollCtx.Done():
				return
			}
		}
		close(replayDone)
	}()
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	var attempt <-chan time.Time // nil until the log is replayed
	for {
		select {
		case <-s.server.Server.ReadyNotify():
			return nil
		case <-replayDone:
			replayDone = nil
			attempt = ticker.C
		case <-attempt:
			err := s.server.Server.Process(ctx, &raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), To: &self, From: &self})
			if err != nil && !errors.Is(err, raft.ErrStopped) { // Err reports why raft stopped
				return fmt.Errorf("start the store: %w", err)
			}
		case err := <-s.server.Err():
			return openError(s.dir, err)
		case <-s.crash.done:
			return openError(s.dir, s.crash.err)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// replayed reports whether raft has applied all committed entries, which then stays true until the
// member leads. etcd exposes this only through expvar.
func replayed(member uint64) bool {
	published, ok := expvar.Get("raft.status").(expvar.Func)
	if !ok {
		return false
	}
	status, ok := published.Value().(raft.Status)
	return ok && status.ID == member && status.Applied == status.GetCommit()
}

func etcdConfig(store Config, socket string, log *zap.Logger) *embed.Config {
	cfg := embed.NewConfig()
	cfg.Name = "holdfast"
	cfg.Dir = store.Dir
	cfg.InitialCluster = cfg.InitialClusterFromName(cfg.Name)
	cfg.ListenPeerUrls = nil // a single member has no peers
	cfg.ListenClientUrls = []url.URL{{Scheme: "unix", Path: socket}}
	cfg.AdvertiseClientUrls = cfg.ListenClientUrls
	cfg.ZapLoggerBuilder = embed.NewZapLoggerBuilder(log)
	cfg.QuotaBackendBytes = etcdQuota(store.quota)
	cfg.SnapshotCount = snapshotEntries
	cfg.SnapshotCatchUpEntries = catchUpEntries
	cfg.MaxSnapFiles = 2
	cfg.MaxWalFiles = 2
	cfg.BackendBatchInterval = batchInterval
	cfg.BackendBatchLimit = batchLimit
	// etcd requires an election timeout of at least five ticks.
	cfg.TickMs = uint(tick.Milliseconds())
	cfg.ElectionMs = uint(5 * tick.Milliseconds())
	cfg.AutoCompactionRetention = "0" // see retention
	cfg.EnableGRPCGateway = false
	cfg.Metrics = "basic"
	return cfg
}

// stop closes etcd and waits for it. A crashed etcd cannot be closed; its files are then as after a
// kill.
func (s *Store) stop() {
	s.crash.stopping.Store(true)
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		s.server.Close()
		<-s.server.Server.StopNotify()
	}()
	select {
	case <-closed:
	case <-s.crash.done:
	}
}

// Client returns a new client that calls etcd without a connection. It works until the store is
// closed.
func (s *Store) Client() *clientv3.Client { return newClient(s.server.Server) }

// Endpoint returns the address of etcd's socket.
func (s *Store) Endpoint() string { return "unix://" + s.socket }

// waitForFailure returns why etcd stopped by itself, or nil when ctx is done.
func (s *Store) waitForFailure(ctx context.Context) error {
	select {
	case err := <-s.server.Err():
		return fmt.Errorf("the store stopped: %w", err)
	case <-s.crash.done:
		return runError(s.dir, s.crash.err)
	case <-ctx.Done():
		return nil
	}
}
