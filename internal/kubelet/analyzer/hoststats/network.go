package hoststats

import (
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/cadvisormetrics"
)

// Interfaces returns the counters of the interfaces in a process's network namespace, except
// loopback and the host's ends of container networks. PID 0 means the current process.
func (h *Host) Interfaces(process int) ([]cadvisormetrics.Interface, error) {
	proc, err := h.process(process)
	if err != nil {
		return nil, err
	}
	devices, err := proc.NetDev()
	if err != nil {
		return nil, err
	}

	var all []cadvisormetrics.Interface
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		if isInternal(name) {
			continue
		}
		d := devices[name]
		all = append(all, cadvisormetrics.Interface{
			Name:     name,
			Received: cadvisormetrics.Traffic{Bytes: &d.RxBytes, Packets: &d.RxPackets, Errors: &d.RxErrors, Dropped: &d.RxDropped},
			Sent:     cadvisormetrics.Traffic{Bytes: &d.TxBytes, Packets: &d.TxPackets, Errors: &d.TxErrors, Dropped: &d.TxDropped},
		})
	}
	return all, nil
}

// isInternal reports whether cAdvisor omits an interface.
func isInternal(name string) bool {
	name = strings.ToLower(name)
	return slices.ContainsFunc([]string{"lo", "veth", "docker", "nerdctl"}, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// DefaultInterface returns the interface of the host's IPv4 default route, or else of its IPv6 one,
// or "".
func (h *Host) DefaultInterface() string {
	if name := ipv4Routes.defaultInterface(h.readTrimmed("proc/self/net/route")); name != "" {
		return name
	}
	return ipv6Routes.defaultInterface(h.readTrimmed("proc/self/net/ipv6_route"))
}

// A routeFormat describes a routing table in /proc/net.
type routeFormat struct {
	name, mask, metric, flags int // column numbers
	metricBase                int // the number base in which the metric is written
}

var (
	ipv4Routes = routeFormat{name: 0, flags: 3, metric: 6, mask: 7, metricBase: 10}
	ipv6Routes = routeFormat{mask: 1, metric: 5, flags: 8, name: 9, metricBase: 16}
)

// defaultInterface returns the interface of the usable default route with the lowest metric, or "".
func (f routeFormat) defaultInterface(table string) (name string) {
	var lowest uint64
	for line := range strings.Lines(table) {
		fields := strings.Fields(line)
		if len(fields) <= max(f.name, f.mask, f.metric, f.flags) {
			continue
		}
		isDefault := strings.Trim(fields[f.mask], "0") == ""
		if !isDefault {
			continue
		}

		flags, flagsErr := strconv.ParseUint(fields[f.flags], 16, 32)
		metric, metricErr := strconv.ParseUint(fields[f.metric], f.metricBase, 32)
		wellFormed := flagsErr == nil && metricErr == nil
		usable := flags&(unix.RTF_UP|unix.RTF_REJECT) == unix.RTF_UP
		if !wellFormed || !usable {
			continue
		}
		if name == "" || metric < lowest {
			name = fields[f.name]
			lowest = metric
		}
	}
	return name
}

// BootTime returns when the host booted.
func (h *Host) BootTime() (time.Time, error) {
	proc, err := h.proc()
	if err != nil {
		return time.Time{}, err
	}
	stat, err := proc.Stat()
	if err != nil {
		return time.Time{}, err
	}
	if stat.BootTime == 0 {
		return time.Time{}, errors.New("/proc/stat has no btime")
	}
	return time.Unix(int64(stat.BootTime), 0), nil
}
