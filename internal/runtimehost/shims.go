package runtimehost

import (
	"errors"
	"io/fs"
	"os"
	"strings"
	"syscall"
)

// A shimReaper kills orphaned shims. containerd loses track of a shim mostly when it is killed
// while creating or removing a sandbox, and the shim would then wait forever.
type shimReaper struct {
	cfg      Config
	suspects map[int]string // sandbox IDs, by PID, of the shims that appeared orphaned in the last scan
}

// scan kills the shims that appear orphaned in two consecutive scans, and returns their sandbox IDs. One
// scan is not enough, because a shim that is starting or exiting may briefly appear orphaned.
func (r *shimReaper) scan() (killed []string, err error) {
	shims, err := r.cfg.findShims()
	if err != nil {
		return nil, err
	}

	previous := r.suspects
	r.suspects = map[int]string{}
	var errs []error
	for _, p := range shims {
		id, orphaned, err := r.orphaned(p.PID)
		switch {
		case err != nil:
			errs = append(errs, err)
		case !orphaned:
			// The shim is in use.
		case previous[p.PID] != id:
			r.suspects[p.PID] = id
		default:
			killed = append(killed, id)
			errs = append(errs, p.Signal(syscall.SIGKILL))
			reap(p.PID)
		}
		p.Close()
	}
	return killed, errors.Join(errs...)
}

// orphaned reports whether a shim has neither containers nor the bundle of the sandbox that started
// it. A missing bundle alone proves nothing: the shim may be shared, or the pause process was killed and
// the pod's containers still run.
func (r *shimReaper) orphaned(pid int) (sandbox string, orphaned bool, err error) {
	cmdline, err := os.ReadFile(procPath(pid, "cmdline"))
	if err != nil {
		return "", false, nil // the shim has exited
	}

	argv := strings.Split(string(cmdline), "\x00")
	id := flagOf(argv, "-id")
	namespace := flagOf(argv, "-namespace")
	if id == "" || namespace == "" {
		return "", false, nil
	}
	if _, err := os.Stat(r.cfg.bundle(namespace, id)); !errors.Is(err, fs.ErrNotExist) {
		return id, false, err
	}

	children, err := childrenOf(pid)
	if err != nil {
		return id, false, err
	}
	return id, len(children) == 0, nil
}
