package top

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
)

// allocatableNote follows a table of nodes in which a share is over 100%.
const allocatableNote = "\nCPU% and MEMORY% are of the node's allocatable amount. They can exceed 100%, because\n" +
	"that amount excludes what is reserved for the system, and the usage includes the system.\n"

// PrintNodes writes nodes in their order.
func PrintNodes(w io.Writer, all []Node, format cli.Format) error {
	if done, err := format.Data(w, all); done {
		return err
	}
	if len(all) == 0 {
		return printNoStats(w, "nodes")
	}

	headers := []string{"node", "cpu", "cpu%", "memory", "memory%", "disk", "size", "full"}
	if format == cli.Wide {
		headers = append(headers, "inodes", "images", "processes", "swap")
	}
	t := table{headers: headers}
	note := ""
	for i := range all {
		n := &all[i]
		cpu, allocatableCPU := nanocores(n.CPU), float64(n.Allocatable.Cpu().MilliValue())*1e6
		memory, allocatableMemory := workingSet(n.Memory), float64(n.Allocatable.Memory().Value())
		if exceeds(cpu, allocatableCPU) || exceeds(memory, allocatableMemory) {
			note = allocatableNote
		}
		disk := orZero(n.Fs)
		row := []any{
			n.NodeName,
			millicores(cpu), share(cpu, allocatableCPU),
			size(memory), share(memory, allocatableMemory),
			size(disk.UsedBytes), size(disk.CapacityBytes), bar(fullness(disk)),
		}
		if format == cli.Wide {
			var images *statsapi.FsStats
			if n.Runtime != nil {
				images = n.Runtime.ImageFs
			}
			processes := ""
			if n.Rlimit != nil && n.Rlimit.NumOfRunningProcesses != nil {
				processes = strconv.FormatInt(*n.Rlimit.NumOfRunningProcesses, 10)
			}
			row = append(row, count(disk.InodesUsed), size(usedBytes(images)), processes, size(swap(n.Swap)))
		}
		m := orZero(n.Metrics)
		t.add(row, growthCells(orZero(m.Filesystem).Growth), detailCells(m.Details, format), networkCells(m.Network, format), usageHistoryCells(m.History))
	}
	if err := t.write(w); err != nil {
		return err
	}
	_, err := io.WriteString(w, note)
	return err
}

// PrintPods writes pods in their order.
func PrintPods(w io.Writer, all []Pod, format cli.Format) error {
	if done, err := format.Data(w, all); done {
		return err
	}
	if len(all) == 0 {
		return printNoStats(w, "pods")
	}

	headers := []string{"namespace", "pod", "cpu", "memory", "storage"}
	if format == cli.Wide {
		headers = append(headers, "inodes", "swap", "processes", "received", "sent", "node")
	}
	t := table{headers: headers}
	for i := range all {
		p := &all[i]
		storage := orZero(p.EphemeralStorage)
		row := []any{p.PodRef.Namespace, p.PodRef.Name, millicores(nanocores(p.CPU)), size(workingSet(p.Memory)), size(storage.UsedBytes)}
		if format == cli.Wide {
			processes := ""
			if p.ProcessStats != nil {
				processes = count(p.ProcessStats.ProcessCount)
			}
			var network statsapi.NetworkStats
			if p.Network != nil {
				network = *p.Network
			}
			row = append(row, count(storage.InodesUsed), size(swap(p.Swap)), processes, size(network.RxBytes), size(network.TxBytes), p.NodeName)
		}
		m := orZero(p.Metrics)
		groups := [][]cell{
			shareCells(nanocores(p.CPU), workingSet(p.Memory), m.Requests, m.Limits),
			detailCells(m.Details, format),
			networkCells(m.Network, format),
			usageHistoryCells(m.History),
		}
		groups = append(groups, activityCells(m.Activity, m.History)...)
		t.add(row, groups...)
	}
	return t.write(w)
}

// PrintContainers writes containers in their order.
func PrintContainers(w io.Writer, all []Container, format cli.Format) error {
	if done, err := format.Data(w, all); done {
		return err
	}
	if len(all) == 0 {
		return printNoStats(w, "containers")
	}

	headers := []string{"namespace", "pod", "container", "cpu", "memory", "storage"}
	if format == cli.Wide {
		headers = append(headers, "swap", "node")
	}
	t := table{headers: headers}
	for i := range all {
		c := &all[i]
		row := []any{c.PodRef.Namespace, c.PodRef.Name, c.Name, millicores(nanocores(c.CPU)), size(workingSet(c.Memory)), size(c.storage())}
		if format == cli.Wide {
			row = append(row, size(swap(c.Swap)), c.NodeName)
		}
		m := orZero(c.Metrics)
		t.add(row, shareCells(nanocores(c.CPU), workingSet(c.Memory), m.Requests, m.Limits), detailCells(m.Details, format), usageHistoryCells(m.History))
	}
	return t.write(w)
}

// PrintVolumes writes volumes in their order. Only the wide table has the volumes that present API
// objects, and how each was measured.
func PrintVolumes(w io.Writer, all []Volume, format cli.Format, now time.Time) error {
	if done, err := format.Data(w, all); done {
		return err
	}
	if format != cli.Wide {
		all = slices.DeleteFunc(slices.Clone(all), Volume.PresentsObjects)
	}
	if len(all) == 0 {
		return printNoStats(w, "volumes")
	}

	t := table{headers: []string{"namespace", "pod", "volume", "used", "size", "full"}}
	if format == cli.Wide {
		t.headers = []string{"namespace", "pod", "volume", "kind", "used", "size", "full", "inodes", "method", "age", "available", "inodes free", "claim", "node"}
	}
	for i := range all {
		v := &all[i]
		var stale []cell
		row := []any{v.PodRef.Namespace, v.PodRef.Name, v.label(), size(v.UsedBytes), size(v.CapacityBytes), bar(fullness(&v.FsStats))}
		if format == cli.Wide {
			row = v.wideRow(now)
		} else {
			stale = []cell{{header: "stale"}}
			if v.Stale {
				stale[0].text = cli.Age(v.Time.Time, now)
			}
		}
		t.add(row, growthCells(v.Growth), stale, seriesCells("used", orZero(v.History).Used, size))
	}
	return t.write(w)
}

// PresentsObjects reports whether a volume only presents API objects, such as a token. Nothing writes to
// such a volume. If the kind is unknown, the usual name of a token volume decides.
func (v Volume) PresentsObjects() bool {
	if v.Kind == "" {
		return strings.HasPrefix(v.Name, "kube-api-access-")
	}
	return slices.Contains([]string{"configMap", "secret", "projected", "downwardAPI"}, v.Kind)
}

// label names a volume by its claim, or by its kind and its name in the pod.
func (v Volume) label() string {
	switch {
	case v.PVCRef != nil:
		return "pvc/" + v.PVCRef.Name
	case v.Kind != "":
		return v.Kind + "/" + v.Name
	default:
		return v.Name
	}
}

func (v Volume) wideRow(now time.Time) []any {
	age := cli.Age(v.Time.Time, now)
	if v.Stale {
		age += " stale"
	}
	return []any{
		v.PodRef.Namespace, v.PodRef.Name, v.Name, v.Kind, size(v.UsedBytes), size(v.CapacityBytes), bar(fullness(&v.FsStats)),
		count(v.InodesUsed), v.Method, age, size(v.AvailableBytes), count(v.InodesFree), orZero(v.PVCRef).Name, v.NodeName,
	}
}

func printNoStats(w io.Writer, what string) error {
	_, err := fmt.Fprintf(cli.Escape(w), "No stats for %s.\n", what)
	return err
}

func swap(s *statsapi.SwapStats) *uint64 {
	if s == nil {
		return nil
	}
	return s.SwapUsageBytes
}

// millicores formats nanocores as millicores.
func millicores(n *uint64) string {
	if n == nil {
		return ""
	}
	return strconv.FormatUint((*n+5e5)/1e6, 10) + "m"
}

func count(n *uint64) string {
	if n == nil {
		return ""
	}
	return strconv.FormatUint(*n, 10)
}

// share formats n as a percentage of whole.
func share(n *uint64, whole float64) string {
	if n == nil || whole <= 0 {
		return ""
	}
	return percent(float64(*n) / whole)
}

// exceeds reports whether n is known, and more than a known whole.
func exceeds(n *uint64, whole float64) bool { return n != nil && whole > 0 && float64(*n) > whole }

// percent formats a fraction, rounding down so that 100% means full.
func percent(fraction float64) string {
	return strconv.Itoa(units.Percent(fraction)) + "%"
}

// size formats a number of bytes, or returns "" if it is unknown.
func size(n *uint64) string {
	if n == nil {
		return ""
	}
	return cli.Size(*n)
}

// bar draws a fraction as a bar.
func bar(f value) string {
	const width = 10
	if !f.known {
		return ""
	}
	filled := min(int(math.Round(f.n*width)), width)
	return "[" + strings.Repeat("#", filled) + strings.Repeat("-", width-filled) + "] " + percent(f.n)
}
