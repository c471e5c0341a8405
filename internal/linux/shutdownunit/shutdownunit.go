// Package shutdownunit makes systemd run a command at the beginning of the host's shutdown, while the
// host's services, network and filesystems still work.
//
// The command is the ExecStop of a transient service that has no process. systemd stops units in the reverse
// of their start order, so the service is ordered after every other service, login session and mount. Its start
// ignores that order. It therefore waits for no network or share, and is in place even if the boot never completes.
//
// systemd cannot change the order of a running unit. A unit that starts later therefore gets a link: an empty
// service that is ordered between the two. If an owner starts rclone.service by hand, a shutdown stops, in turn:
//
//	holdfast-shutdown-ID.service               runs the command
//	holdfast-shutdown-ID-keeps-rclone.service  the link
//	rclone.service
//
// The service is transient, and no file of a package, because each node needs its own: also a second node, and
// a node that was started by hand. An inhibitor of logind would not do, since it ends with its process.
package shutdownunit

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"
)

// A Unit describes the service.
type Unit struct {
	// Name has the form PREFIX-ID.service. No such service is ordered after another with the same PREFIX.
	Name        string
	Description string
	// Command also runs if the service is stopped for another reason, so it must check [HostIsStopping]. If the
	// shutdown begins while the service is being replaced, two instances run at the same time.
	Command []string
	// Check runs when the service starts. It fails if Command could not work, for example because SELinux
	// forbids systemd to execute the binary.
	Check       []string
	Environment []string
	// Timeout is how long the shutdown waits for the command.
	Timeout time.Duration
	// OwnDir is the directory below which the caller mounts the volumes of pods.
	OwnDir string
}

// auxiliaryPrefix begins the names of the links and of the stand-in of the service with the given name.
func auxiliaryPrefix(name string) string { return strings.TrimSuffix(name, ".service") + "-" }

// Available reports whether systemd is the host's init.
func Available() bool {
	_, err := os.Stat("/run/systemd/system") // See sd_booted(3).
	return err == nil
}

// HostIsStopping reports whether the host is powering off or rebooting.
func HostIsStopping(ctx context.Context) (bool, error) {
	conn, err := connect(ctx)
	if err != nil {
		return false, err
	}
	defer conn.Close()
	return isStopping(ctx, conn)
}

// StoppingFor returns how long ago systemd began to stop the caller's service, or 0 if that is unknown. Its
// timeout runs from then, and on a slow host the command needs seconds to start.
func StoppingFor(ctx context.Context) time.Duration {
	conn, err := connect(ctx)
	if err != nil {
		return 0
	}
	defer conn.Close()
	property, err := conn.GetUnitPropertyContext(ctx, ownUnit(), "ActiveExitTimestamp")
	if err != nil {
		return 0
	}
	began, _ := property.Value.Value().(uint64) // in microseconds
	if began == 0 {
		return 0
	}
	return max(time.Since(time.UnixMicro(int64(began))), 0)
}

// Remove requests the removal of the service and its links, if they exist. It does not wait, because the service's
// command may be waiting for the caller.
func Remove(ctx context.Context, name string) error {
	if !Available() {
		return nil
	}
	conn, err := connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	units, err := listUnits(ctx, conn, name, auxiliaryPrefix(name)+"*")
	if err != nil {
		return err
	}
	var errs []error
	for _, unit := range units {
		_, err := requestStop(ctx, conn, unit.Name, nil)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
