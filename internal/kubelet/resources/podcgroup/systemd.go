package podcgroup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"path"
	"time"

	systemd "github.com/coreos/go-systemd/v22/dbus"
	"github.com/godbus/dbus/v5"
)

// systemdTimeout limits one request to systemd, including the job that it queues.
const systemdTimeout = 30 * time.Second

// properties are unit properties, named as in org.freedesktop.systemd1(5).
type properties map[string]uint64

func (p properties) list() []systemd.Property {
	var list []systemd.Property
	for name, value := range p {
		list = append(list, systemd.Property{Name: name, Value: dbus.MakeVariant(value)})
	}
	return list
}

// units manages one transient systemd slice per cgroup.
//
// Writing limits to the cgroup filesystem is not enough, because systemd overwrites them whenever
// it reloads or starts a sibling unit. The properties are therefore set first, and the files are
// written afterwards for values that systemd rounds or has no property for.
//
// Each request uses a new connection. A pod needs only a few, and no reconnection logic is required
// when systemd or the bus restarts.
type units struct {
	applied map[string]properties // properties set by this process, by cgroup
}

// ensure starts the slice of a cgroup and sets the properties in want, leaving others unchanged. It
// does not contact systemd if they are already applied.
func (u *units) ensure(ctx context.Context, group string, want properties) error {
	applied, started := u.applied[group]
	all := properties{}
	maps.Copy(all, applied)
	maps.Copy(all, want)
	if started && maps.Equal(all, applied) {
		return nil
	}

	var list []systemd.Property
	for _, name := range []string{"CPUAccounting", "MemoryAccounting", "TasksAccounting", "IOAccounting"} {
		list = append(list, systemd.Property{Name: name, Value: dbus.MakeVariant(true)})
	}
	list = append(list, all.list()...)
	unit := path.Base(group)
	err := runJob(ctx, func(ctx context.Context, conn *systemd.Conn, done chan<- string) error {
		// Without default dependencies, a host shutdown does not stop the slice while the kubelet
		// is terminating pods in order.
		noDefaultDeps := systemd.Property{Name: "DefaultDependencies", Value: dbus.MakeVariant(false)}
		_, err := conn.StartTransientUnitContext(ctx, unit, "replace", append(list, noDefaultDeps), done)
		if !isSystemdError(err, "UnitExists") {
			return err
		}
		// The slice exists already: update it, and start it in case it is stopped.
		if err := conn.SetUnitPropertiesContext(ctx, unit, true, list...); err != nil {
			return err
		}
		_, err = conn.StartUnitContext(ctx, unit, "replace", done)
		return err
	})
	if err != nil {
		delete(u.applied, group) // the properties may have been set anyway
		return fmt.Errorf("start %s: %w", unit, err)
	}
	u.applied[group] = all
	return nil
}

// stopSlice stops the slice of a cgroup and all units below it. An unknown slice is not an error.
func stopSlice(ctx context.Context, group string) error {
	unit := path.Base(group)
	err := runJob(ctx, func(ctx context.Context, conn *systemd.Conn, done chan<- string) error {
		_, err := conn.StopUnitContext(ctx, unit, "replace", done)
		return err
	})
	if err != nil && !isSystemdError(err, "NoSuchUnit") {
		return fmt.Errorf("stop %s: %w", unit, err)
	}
	return nil
}

// setProperties sets properties of an existing unit until the host reboots.
func setProperties(ctx context.Context, unit string, p properties) error {
	return runJob(ctx, func(ctx context.Context, conn *systemd.Conn, done chan<- string) error {
		done <- jobDone // the call queues no job
		return conn.SetUnitPropertiesContext(ctx, unit, true, p.list()...)
	})
}

// jobDone is the result of a successful systemd job.
const jobDone = "done"

// runJob calls queue to submit one systemd job, and waits for the job to finish.
func runJob(ctx context.Context, queue func(ctx context.Context, conn *systemd.Conn, done chan<- string) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, systemdTimeout)
	defer cancel()
	defer func() {
		// The library closes the connection when ctx is done, and then reports only that.
		if err != nil && ctx.Err() != nil {
			err = fmt.Errorf("wait for systemd: %w", ctx.Err())
		}
	}()
	conn, err := systemd.NewWithContext(ctx)
	if err != nil {
		return fmt.Errorf("connect to systemd (on a host without it, set the runtime and cgroupDriver to cgroupfs): %w", err)
	}
	defer conn.Close()
	done := make(chan string, 1) // buffered so that the connection's reader never blocks
	if err := queue(ctx, conn, done); err != nil {
		return err
	}

	select {
	case result := <-done:
		if result != jobDone {
			return fmt.Errorf("systemd job finished with result %q", result)
		}
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// isSystemdError reports whether err is the named systemd D-Bus error.
func isSystemdError(err error, name string) bool {
	dbusErr, ok := errors.AsType[dbus.Error](err)
	return ok && dbusErr.Name == "org.freedesktop.systemd1."+name
}

// weightProperties returns the property for a CPU weight, given as v1 shares.
func weightProperties(unified bool, shares int64) properties {
	if unified {
		return properties{"CPUWeight": uint64(cpuWeight(shares))}
	}
	return properties{"CPUShares": uint64(shares)}
}

// boundProperties returns the properties for a memory limit in bytes and a task limit. 0 means
// unlimited.
func boundProperties(unified bool, memory, pids int64) properties {
	if unified {
		return properties{"MemoryMax": orInfinity(memory), "TasksMax": orInfinity(pids)}
	}
	return properties{"MemoryLimit": orInfinity(memory), "TasksMax": orInfinity(pids)}
}

// podProperties returns all of a pod's limits except huge pages, which systemd does not manage.
func podProperties(unified bool, l limits) properties {
	p := boundProperties(unified, l.memory, l.pids)
	maps.Copy(p, weightProperties(unified, cpuShares(l.milliCPU)))
	switch l.swap {
	case noSwap:
		p["MemorySwapMax"] = 0
	case unlimitedSwap:
		p["MemorySwapMax"] = orInfinity(0)
	}
	// systemd preserves only whole percents of a CPU across a reload. Round up, because cgroup v1
	// rejects a pod quota below that of its containers.
	const percent = 10_000 // microseconds per second
	perSecond := l.quota * time.Second.Microseconds() / l.period
	roundedUp := (perSecond + percent - 1) / percent * percent
	p["CPUQuotaPerSecUSec"] = orInfinity(roundedUp)
	if l.period != defaultPeriod { // systemd before version 242 lacks the property
		p["CPUQuotaPeriodUSec"] = uint64(l.period)
	}
	return p
}

// orInfinity returns a limit as a property value. 0 becomes systemd's value for unlimited.
func orInfinity(limit int64) uint64 {
	if limit == 0 {
		return math.MaxUint64
	}
	return uint64(limit)
}
