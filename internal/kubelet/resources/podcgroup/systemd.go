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

// systemdTimeout bounds one request to systemd with the job that it queues.
const systemdTimeout = 30 * time.Second

// properties are settings of a unit, by their names in org.freedesktop.systemd1(5).
type properties map[string]uint64

// units has systemd keep a transient slice for each group.
//
// Writing limits to the cgroup filesystem is not enough there: systemd writes its
// own over them whenever it reloads or starts a sibling. So it is told first, and
// the files are written afterwards, for what it rounds or has no property for.
//
// Each request has a connection of its own. A pod's life has only a few, and
// so nothing is to be noticed or mended when systemd or the bus restarts.
type units struct {
	told map[string]properties // by group: what this process has set
}

// ensure starts the slice of a group and sets want; other properties stay. It asks
// nothing of systemd where that was done before.
func (u *units) ensure(ctx context.Context, group string, want properties) error {
	told, started := u.told[group]
	all := properties{}
	maps.Copy(all, told)
	maps.Copy(all, want)
	if started && maps.Equal(all, told) {
		return nil
	}
	var list []systemd.Property
	for _, name := range []string{"CPUAccounting", "MemoryAccounting", "TasksAccounting", "IOAccounting"} {
		list = append(list, systemd.Property{Name: name, Value: dbus.MakeVariant(true)})
	}
	for name, value := range all {
		list = append(list, systemd.Property{Name: name, Value: dbus.MakeVariant(value)})
	}
	unit := path.Base(group)
	err := runJob(ctx, func(ctx context.Context, conn *systemd.Conn, done chan<- string) error {
		// Without default dependencies a shutdown does not stop the slice under the
		// kubelet, which ends pods in their order.
		lasting := systemd.Property{Name: "DefaultDependencies", Value: dbus.MakeVariant(false)}
		_, err := conn.StartTransientUnitContext(ctx, unit, "replace", append(list, lasting), done)
		if !refusedWith(err, "UnitExists") {
			return err
		}
		if err := conn.SetUnitPropertiesContext(ctx, unit, true, list...); err != nil {
			return err
		}
		_, err = conn.StartUnitContext(ctx, unit, "replace", done)
		return err
	})
	if err != nil {
		delete(u.told, group) // it may have been set all the same
		return fmt.Errorf("start %s: %w", unit, err)
	}
	u.told[group] = all
	return nil
}

// stopSlice stops the slice of a group, and with it all units below. One that systemd
// does not know is no error.
func stopSlice(ctx context.Context, group string) error {
	unit := path.Base(group)
	err := runJob(ctx, func(ctx context.Context, conn *systemd.Conn, done chan<- string) error {
		_, err := conn.StopUnitContext(ctx, unit, "replace", done)
		return err
	})
	if err != nil && !refusedWith(err, "NoSuchUnit") {
		return fmt.Errorf("stop %s: %w", unit, err)
	}
	return nil
}

// runJob has queue ask systemd for one job, and waits for the end of that.
func runJob(ctx context.Context, queue func(ctx context.Context, conn *systemd.Conn, done chan<- string) error) error {
	ctx, cancel := context.WithTimeout(ctx, systemdTimeout)
	defer cancel()
	conn, err := systemd.NewWithContext(ctx)
	if err != nil {
		return fmt.Errorf("reach systemd (on a machine without it, set the runtime and cgroupDriver to cgroupfs): %w", err)
	}
	defer conn.Close()
	done := make(chan string, 1) // the connection's reader must not wait for us
	if err := queue(ctx, conn, done); err != nil {
		return err
	}
	select {
	case result := <-done:
		if result != "done" {
			return fmt.Errorf("systemd's job ended as %q", result)
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for systemd: %w", ctx.Err())
	}
}

// refusedWith reports whether err is systemd's error of that name.
func refusedWith(err error, name string) bool {
	refusal, ok := errors.AsType[dbus.Error](err)
	return ok && refusal.Name == "org.freedesktop.systemd1."+name
}

// weightProperties is a CPU weight, given as v1 shares.
func weightProperties(unified bool, shares int64) properties {
	if unified {
		return properties{"CPUWeight": uint64(cpuWeight(shares))}
	}
	return properties{"CPUShares": uint64(shares)}
}

// boundProperties is a limit of memory, in bytes, and one of tasks; 0: none.
func boundProperties(unified bool, memory, pids int64) properties {
	if unified {
		return properties{"MemoryMax": orInfinity(memory), "TasksMax": orInfinity(pids)}
	}
	return properties{"MemoryLimit": orInfinity(memory), "TasksMax": orInfinity(pids)}
}

// podProperties is all that bounds a pod but huge pages, which systemd leaves alone.
func podProperties(unified bool, l limits) properties {
	p := boundProperties(unified, l.memory, l.pids)
	maps.Copy(p, weightProperties(unified, cpuShares(l.milliCPU)))
	if unified && l.noSwap {
		p["MemorySwapMax"] = 0
	}
	// Over a reload systemd keeps whole percents of a CPU. Rounded down, the pod
	// would have less than its containers, which cgroup v1 refuses.
	const percent = 10_000 // microseconds a second
	perSecond := l.quota * time.Second.Microseconds() / quotaPeriod
	p["CPUQuotaPerSecUSec"] = orInfinity((perSecond + percent - 1) / percent * percent)
	return p
}

func orInfinity(limit int64) uint64 {
	if limit == 0 {
		return math.MaxUint64
	}
	return uint64(limit)
}
