package hoststats

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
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
	content, err := os.ReadFile(filepath.Join("/", h.root, "proc", procName(process), "net/dev"))
	if err != nil {
		return nil, err
	}
	return parseInterfaces(content), nil
}

// parseInterfaces parses /proc/net/dev. Each name is followed by eight receive counters and eight
// transmit counters, of which the first four are bytes, packets, errors and drops.
func parseInterfaces(content []byte) []cadvisormetrics.Interface {
	var all []cadvisormetrics.Interface
	for line := range bytes.Lines(content) {
		name, rest, ok := strings.Cut(string(line), ":")
		name = strings.TrimSpace(name)
		fields := strings.Fields(rest)
		hasCounters := ok && len(fields) >= 16
		if !hasCounters || isInternal(name) {
			continue
		}

		var n [16]uint64
		valid := true
		for i := range n {
			number, err := strconv.ParseUint(fields[i], 10, 64)
			if err != nil {
				valid = false
				break
			}
			n[i] = number
		}
		if !valid {
			continue
		}
		all = append(all, cadvisormetrics.Interface{
			Name:     name,
			Received: cadvisormetrics.Traffic{Bytes: &n[0], Packets: &n[1], Errors: &n[2], Dropped: &n[3]},
			Sent:     cadvisormetrics.Traffic{Bytes: &n[8], Packets: &n[9], Errors: &n[10], Dropped: &n[11]},
		})
	}
	return all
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
	content, err := os.ReadFile(filepath.Join("/", h.root, "proc/stat"))
	if err != nil {
		return time.Time{}, err
	}
	for line := range bytes.Lines(content) {
		if text, ok := strings.CutPrefix(string(line), "btime "); ok {
			seconds, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
			if err != nil {
				return time.Time{}, fmt.Errorf("read /proc/stat: %w", err)
			}
			return time.Unix(seconds, 0), nil
		}
	}
	return time.Time{}, errors.New("/proc/stat has no btime")
}
