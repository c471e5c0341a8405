// Package restic runs the bundled restic on one repository, as short-lived processes.
//
// restic's test for a stale lock fails for two hosts of one name and for clocks that differ, and a prune
// would then delete the data of a running backup. So restic gets a host name with the node's ID, and
// another host's lock is aged by this node's clock (lock.go).
//
// Credentials reach restic only through its environment, and are removed from its messages. A Client is
// safe for concurrent use. Each call starts its process from a thread of its own, which ends with the
// call.
package restic

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/linux/child"
)

// BinaryName is the name of restic in the directory of the bundled runtime.
const BinaryName = "restic"

const (
	// stopTimeout is how long an interrupted restic may take to remove its lock.
	stopTimeout = 5 * time.Second
	// maxCPUs bounds the threads of a backup, and with them its memory.
	maxCPUs = 2
)

// Config says which repository to use, and how.
type Config struct {
	Binary          string
	Repository      string
	PasswordFile    string
	EnvironmentFile string // optional
	// Dir is the directory of a repository on this host, or "". It saves some starts of restic.
	Dir string
	// NodeID distinguishes the node's locks from the locks of other hosts. A client that locks nothing needs
	// no ID.
	NodeID string
	// SeenLocksFile is where RemoveStaleLocks records the locks that it has seen.
	SeenLocksFile string
	// CacheDir is "" for no cache, and TempDir "" for the system's.
	CacheDir string
	TempDir  string
	// UploadLimit is in bytes a second; 0 is no limit.
	UploadLimit int64
	// SaveMemory makes restic use fewer threads, and collect garbage sooner.
	SaveMemory bool
	// LowPriority makes restic yield CPU and disks to other processes.
	LowPriority bool
}

// A Client runs restic.
type Client struct {
	cfg     Config
	env     []string
	secrets []string // the credentials in env
	// hostname is the host name that restic sees, or "" for the real name; see lockHostname.
	hostname string
	// startTimeout is how long the process of restic may take to start.
	startTimeout time.Duration
	// stallTimeout is how long restic may make no progress.
	stallTimeout time.Duration
	known        knownSnapshots
}

// New checks and reads the files of cfg.
func New(cfg Config) (*Client, error) {
	if _, err := os.Stat(cfg.Binary); err != nil {
		return nil, fmt.Errorf("the bundled restic is missing: %w: install Holdfast again", err)
	}
	password, err := os.ReadFile(cfg.PasswordFile)
	if err != nil {
		return nil, fmt.Errorf("read the repository's password: %w", err)
	}
	if len(bytes.TrimSpace(password)) == 0 {
		return nil, fmt.Errorf("the password file %s is empty", cfg.PasswordFile)
	}
	var variables []string
	if cfg.EnvironmentFile != "" {
		variables, err = ReadEnvironment(cfg.EnvironmentFile)
		if err != nil {
			return nil, err
		}
	}

	var hostname string
	if cfg.NodeID != "" {
		hostname, err = lockHostname(cfg.NodeID)
		if err != nil {
			return nil, err
		}
	}

	inherited := slices.DeleteFunc(os.Environ(), isReserved)
	env := slices.Concat(inherited, variables)
	secrets := secretsIn(env)
	env = append(env, "RESTIC_REPOSITORY="+cfg.Repository, "RESTIC_PASSWORD_FILE="+cfg.PasswordFile)
	return &Client{cfg: cfg, env: env, secrets: secrets, hostname: hostname, startTimeout: time.Minute, stallTimeout: stallTimeout}, nil
}

// Exec replaces this process with restic.
func (c *Client) Exec(args []string) error {
	env := c.env
	if c.cfg.CacheDir != "" {
		env = append(slices.Clone(env), "RESTIC_CACHE_DIR="+c.cfg.CacheDir)
	}
	runtime.LockOSThread() // the new process has the namespaces of the thread that executes it
	if err := c.setHostname(); err != nil {
		return err
	}
	return Exec(c.cfg.Binary, args, env)
}

// Exec replaces this process with the restic at binary.
func Exec(binary string, args, env []string) error {
	err := syscall.Exec(binary, append([]string{BinaryName}, args...), env)
	return fmt.Errorf("run %s: %w", binary, err)
}

// A call is one run of restic.
type call struct {
	args   []string
	stdin  *os.File
	stdout io.Writer
	// view, if set, is the filesystem that restic sees.
	view *view
	// maxRetries ends the call once restic has repeated that many requests. With 0, restic retries for 15
	// minutes.
	maxRetries int
	// strict kills restic at the first file that it cannot store, before it saves a snapshot.
	strict bool
	// tolerate, if set, receives each error about a single file, and reports whether strict ignores it.
	tolerate func(file, message string) bool
	// observe, if set, receives each message on stderr that is not tolerated.
	observe func(message string)
	// progress, if set, counts what restic reports on stdout.
	progress *progressCounter
	// dir is the working directory, or "".
	dir string
}

func (c *Client) command(ctx context.Context, args []string) *exec.Cmd {
	flags := []string{"--no-cache"}
	if c.cfg.CacheDir != "" {
		flags = []string{"--cache-dir", c.cfg.CacheDir, "--cleanup-cache"}
	}
	if limit := c.cfg.UploadLimit; limit > 0 {
		kibibytes := max(limit>>10, 1)
		flags = append(flags, "--limit-upload", strconv.FormatInt(kibibytes, 10))
	}

	withFlags := slices.Concat(args[:1], flags, args[1:]) // The flags follow the name of the subcommand.
	cmd := exec.CommandContext(ctx, c.cfg.Binary, withFlags...)
	// restic stores times as text, which drops the seconds from the offsets of some time zones.
	cmd.Env = append(slices.Clone(c.env), "TZ=UTC", "RESTIC_PROGRESS_FPS=2", withFeatures(c.env))
	if c.cfg.TempDir != "" {
		cmd.Env = append(cmd.Env, "TMPDIR="+c.cfg.TempDir)
	}
	if c.cfg.SaveMemory {
		cmd.Env = append(cmd.Env, "GOGC=25", "GOMAXPROCS="+strconv.Itoa(min(runtime.GOMAXPROCS(0), maxCPUs)))
	}
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = stopTimeout
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// run runs restic to its end. A failure of restic is an *Error.
func (c *Client) run(ctx context.Context, call call) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	cmd := c.command(ctx, call.args)
	if call.stdin != nil {
		cmd.Stdin = call.stdin
	}
	cmd.Stdout = call.stdout
	cmd.Dir = call.dir
	log := &messages{maxRetries: call.maxRetries, strict: call.strict, tolerate: call.tolerate, observe: call.observe, secrets: c.secrets}
	log.abort = func() { _ = cmd.Process.Kill() } // it fails only if restic has exited
	cmd.Stderr = &lineWriter{handle: log.add}

	err := runIfStarts(ctx, c.startTimeout, func(started func() bool) error {
		if c.cfg.LowPriority {
			lowerPriority()
		}
		if err := c.setHostname(); err != nil {
			return err
		}
		if call.view != nil {
			if err := call.view.enter(cmd); err != nil {
				return fmt.Errorf("mount the files for restic: %w", err)
			}
		}
		return child.RunWith(cmd, func() error {
			if !started() {
				log.abort()
			}
			return waitWhileBusy(cmd, cmp.Or(call.progress, &progressCounter{}), c.stallTimeout)
		})
	})
	if errors.Is(err, fscall.ErrTimeout) {
		return &Error{Message: fmt.Sprintf("it did not start within %v: check that the file servers of all volumes respond", c.startTimeout)}
	}

	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if log.fatal != nil {
		return log.fatal
	}
	if errors.Is(err, child.ErrKilled) {
		return &Error{Message: err.Error()}
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return log.failure(call.args[0], exit)
	}
	if log.ignored != nil {
		return log.ignored
	}
	if errors.Is(err, exec.ErrWaitDelay) {
		return nil // restic has succeeded, and an ssh process that it started has retained its output
	}
	return err
}

// output runs restic, and decodes its output as JSON unless that is empty.
func (c *Client) output(ctx context.Context, call call, into any) error {
	var out bytes.Buffer
	call.stdout = &out
	if err := c.run(ctx, call); err != nil {
		return err
	}
	if out.Len() == 0 {
		return nil
	}
	if err := json.Unmarshal(out.Bytes(), into); err != nil {
		return fmt.Errorf("decode the output of restic %s: %w", call.args[0], err)
	}
	return nil
}

// lowerPriority makes the processes that this thread starts yield CPU and disks to all others. A
// backup at normal priority is better than none, so failures are ignored.
func lowerPriority() {
	const (
		// With the lowest priority, or in the idle class of I/O, a busy host would starve the backup.
		niceness   = 10
		ioPriority = 2<<13 | 7 // best effort, lowest level
		ofThread   = 1         // IOPRIO_WHO_PROCESS
	)
	_ = unix.Setpriority(unix.PRIO_PROCESS, unix.Gettid(), niceness)
	_, _, _ = unix.Syscall(unix.SYS_IOPRIO_SET, ofThread, 0, ioPriority)
}

// A lineWriter passes each complete line to handle.
type lineWriter struct {
	handle  func(line []byte)
	partial []byte
}

func (w *lineWriter) Write(p []byte) (int, error) {
	rest := append(w.partial, p...) //nolint:gocritic // partial is replaced below
	for {
		line, after, found := bytes.Cut(rest, []byte("\n"))
		if !found {
			w.partial = slices.Clone(rest)
			return len(p), nil
		}
		w.handle(line)
		rest = after
	}
}
