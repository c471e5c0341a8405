// Package resourcemetrics encodes and decodes a kubelet's /metrics/resource: the CPU time, working
// set and swap of the node, its pods and their containers, in the Prometheus text format.
//
// Append writes the upstream kubelet's series, with the same names, labels and timestamps. A
// Decoder reads the output of any kubelet. Both reuse the caller's buffers and do not allocate in
// steady state. In BenchmarkAppend, client_golang takes over 30 times the CPU, and in BenchmarkDecode,
// expfmt takes over 10 times.
//
// Holdfast's kubelet also offers a compact binary form with volumes; see CompactType.
package resourcemetrics

import (
	"math"
	"strconv"
	"time"

	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
)

// A Series is one of the metrics.
type Series int

// The metrics, in the order in which they are written.
const (
	ContainerCPU       Series = iota // cumulative core-seconds
	ContainerMemory                  // bytes of the working set
	ContainerStartTime               // Unix seconds
	ContainerSwapLimit               // bytes
	ContainerSwap                    // bytes
	NodeCPU                          // node and pod series have the same units
	NodeMemory
	NodeSwap
	PodCPU
	PodMemory
	PodSwap
	ResourceScrapeError // 1 if collection failed
	seriesCount
)

// A level is the kind of object that a metric describes.
type level int

const (
	ofNode level = iota
	ofPod
	ofContainer
)

// family is the metadata of a Series.
type family struct {
	name, kind, help string
	level            level
}

var families = [seriesCount]family{
	ContainerCPU:        {"container_cpu_usage_seconds_total", "counter", "[STABLE] Cumulative CPU time of the container, in core-seconds", ofContainer},
	ContainerMemory:     {"container_memory_working_set_bytes", "gauge", "[STABLE] Working set of the container, in bytes", ofContainer},
	ContainerStartTime:  {"container_start_time_seconds", "gauge", "[STABLE] Start time of the container, in Unix seconds", ofContainer},
	ContainerSwapLimit:  {"container_swap_limit_bytes", "gauge", "[ALPHA] Swap that the container may use, in bytes", ofContainer},
	ContainerSwap:       {"container_swap_usage_bytes", "gauge", "[ALPHA] Swap that the container uses, in bytes", ofContainer},
	NodeCPU:             {"node_cpu_usage_seconds_total", "counter", "[STABLE] Cumulative CPU time of the node, in core-seconds", ofNode},
	NodeMemory:          {"node_memory_working_set_bytes", "gauge", "[STABLE] Working set of the node, in bytes", ofNode},
	NodeSwap:            {"node_swap_usage_bytes", "gauge", "[ALPHA] Swap that the node uses, in bytes", ofNode},
	PodCPU:              {"pod_cpu_usage_seconds_total", "counter", "[STABLE] Cumulative CPU time of the pod, in core-seconds", ofPod},
	PodMemory:           {"pod_memory_working_set_bytes", "gauge", "[STABLE] Working set of the pod, in bytes", ofPod},
	PodSwap:             {"pod_swap_usage_bytes", "gauge", "[ALPHA] Swap that the pod uses, in bytes", ofPod},
	ResourceScrapeError: {"resource_scrape_error", "gauge", "[STABLE] 1 if collecting the metrics failed, 0 otherwise", ofNode},
}

// String returns the metric's name.
func (s Series) String() string { return families[s].name }

// Append appends the series of a summary to dst, omitting values that the summary lacks. failed
// reports a collection error, in which case summary may be nil.
func Append(dst []byte, summary *stats.Summary, failed bool) []byte {
	if summary != nil {
		for s := range ResourceScrapeError { // every series before it
			dst = appendFamily(dst, s, summary)
		}
	}
	dst = appendHeader(dst, &families[ResourceScrapeError])
	value := 0.0
	if failed {
		value = 1
	}
	dst = append(dst, families[ResourceScrapeError].name...)
	dst = append(dst, ' ')
	dst = appendNumber(dst, value)
	return append(dst, '\n')
}

// appendFamily appends a metric family with its header, or nothing if it has no samples.
func appendFamily(dst []byte, s Series, summary *stats.Summary) []byte {
	f := &families[s]
	start := len(dst)
	dst = appendHeader(dst, f)
	headerEnd := len(dst)
	switch f.level {
	case ofNode:
		if v, ok := nodeValue(s, &summary.Node); ok {
			dst = append(dst, f.name...)
			dst = v.append(dst)
		}
	case ofPod:
		for i := range summary.Pods {
			pod := &summary.Pods[i]
			if v, ok := podValue(s, pod); ok {
				dst = append(dst, f.name...)
				dst = appendLabels(dst, "", pod)
				dst = v.append(dst)
			}
		}
	case ofContainer:
		for i := range summary.Pods {
			pod := &summary.Pods[i]
			for j := range pod.Containers {
				if v, ok := containerValue(s, &pod.Containers[j]); ok {
					dst = append(dst, f.name...)
					dst = appendLabels(dst, pod.Containers[j].Name, pod)
					dst = v.append(dst)
				}
			}
		}
	}

	if len(dst) == headerEnd {
		return dst[:start]
	}
	return dst
}

// value is a sample's value and timestamp.
type value struct {
	n  float64
	at time.Time // zero if there is no timestamp
}

func (v value) append(dst []byte) []byte {
	dst = append(dst, ' ')
	dst = appendNumber(dst, v.n)
	if !v.at.IsZero() {
		dst = append(dst, ' ')
		dst = strconv.AppendInt(dst, v.at.UnixMilli(), 10)
	}
	return append(dst, '\n')
}

func cpuValue(c *stats.CPUStats) (value, bool) {
	if c == nil || c.UsageCoreNanoSeconds == nil {
		return value{}, false
	}
	return value{float64(*c.UsageCoreNanoSeconds) / float64(time.Second), c.Time.Time}, true
}

func memoryValue(m *stats.MemoryStats) (value, bool) {
	if m == nil || m.WorkingSetBytes == nil {
		return value{}, false
	}
	return value{float64(*m.WorkingSetBytes), m.Time.Time}, true
}

func swapValue(s *stats.SwapStats) (value, bool) {
	if s == nil || s.SwapUsageBytes == nil {
		return value{}, false
	}
	return value{float64(*s.SwapUsageBytes), s.Time.Time}, true
}

func nodeValue(s Series, n *stats.NodeStats) (value, bool) {
	switch s {
	case NodeCPU:
		return cpuValue(n.CPU)
	case NodeMemory:
		return memoryValue(n.Memory)
	default:
		return swapValue(n.Swap)
	}
}

func podValue(s Series, p *stats.PodStats) (value, bool) {
	switch s {
	case PodCPU:
		return cpuValue(p.CPU)
	case PodMemory:
		return memoryValue(p.Memory)
	default:
		return swapValue(p.Swap)
	}
}

func containerValue(s Series, c *stats.ContainerStats) (value, bool) {
	switch s {
	case ContainerCPU:
		return cpuValue(c.CPU)
	case ContainerMemory:
		return memoryValue(c.Memory)
	case ContainerStartTime:
		// The start time as a timestamp would make the sample look stale to scrapers.
		start := c.StartTime.Time
		return value{n: float64(start.UnixNano()) / float64(time.Second)}, start.Unix() > 0
	case ContainerSwapLimit:
		if c.Swap == nil || c.Swap.SwapAvailableBytes == nil || c.Swap.SwapUsageBytes == nil {
			return value{}, false
		}
		return value{float64(*c.Swap.SwapAvailableBytes + *c.Swap.SwapUsageBytes), c.Swap.Time.Time}, true
	default:
		return swapValue(c.Swap)
	}
}

func appendHeader(dst []byte, f *family) []byte {
	for _, part := range [...]string{"# HELP ", f.name, " ", f.help, "\n# TYPE ", f.name, " ", f.kind, "\n"} {
		dst = append(dst, part...)
	}
	return dst
}

func appendLabels(dst []byte, container string, pod *stats.PodStats) []byte {
	dst = append(dst, '{')
	if container != "" {
		dst = append(dst, `container="`...)
		dst = appendEscaped(dst, container)
		dst = append(dst, `",`...)
	}
	dst = append(dst, `namespace="`...)
	dst = appendEscaped(dst, pod.PodRef.Namespace)
	dst = append(dst, `",pod="`...)
	dst = appendEscaped(dst, pod.PodRef.Name)
	return append(dst, `"}`...)
}

func appendEscaped(dst []byte, s string) []byte {
	for i := range len(s) {
		switch c := s[i]; c {
		case '\\', '"':
			dst = append(dst, '\\', c)
		case '\n':
			dst = append(dst, '\\', 'n')
		default:
			dst = append(dst, c)
		}
	}
	return dst
}

// appendNumber formats a number as the Prometheus client library does.
func appendNumber(dst []byte, n float64) []byte {
	switch {
	case math.IsNaN(n):
		return append(dst, "NaN"...)
	case math.IsInf(n, 1):
		return append(dst, "+Inf"...)
	case math.IsInf(n, -1):
		return append(dst, "-Inf"...)
	}
	return strconv.AppendFloat(dst, n, 'g', -1, 64)
}
