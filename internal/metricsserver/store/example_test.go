package store_test

import (
	"fmt"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// Two scrapes of a node's CPU counter become the rate that "kubectl top" and autoscalers read.
// Simulated: the kubelet's responses and their times.
func Example() {
	const interval = 15 * time.Second
	samples := store.New(store.Config{Resolution: interval})
	node := &store.Target{Name: "node1"}
	samples.Add(node)

	clock := time.Now().Add(-time.Minute)
	var last store.Usage
	scrape := func(cpuTime time.Duration) {
		clock = clock.Add(interval)
		counter := store.Counter{Time: clock.UnixMilli(), CPU: cpuTime.Nanoseconds()}
		snapshot := samples.Next(node, &store.Report{Node: store.Sample{Counter: counter, Memory: 1 << 30}})
		samples.Put(store.Record{Status: v1alpha1.ScrapeStatus{Name: node.Name, State: v1alpha1.OK}, Snapshot: snapshot})

		usage, ok := samples.Snapshot(node.Name).NodeUsage()
		cores := float64(usage.CPU) / 1e9
		switch {
		case !ok:
			fmt.Println("  -> the node has no usage yet:", snapshot.Node.Gap)
		case usage == last:
			fmt.Printf("  -> the node keeps its last usage, %g cores: %v\n", cores, snapshot.Node.Gap)
		default:
			fmt.Printf("  -> the node uses %g cores, averaged over %v\n", cores, usage.Window)
		}
		last = usage
	}

	fmt.Println("The first scrape finds that a node has used 100s of CPU time.")
	scrape(100 * time.Second)
	fmt.Println("15s later, the counter is at 103s.")
	scrape(103 * time.Second)
	fmt.Println("15s later, the counter has been reset, and is at 1s.")
	scrape(time.Second)
	fmt.Println("15s later, the counter is at 7s.")
	scrape(7 * time.Second)

	// Output:
	// The first scrape finds that a node has used 100s of CPU time.
	//   -> the node has no usage yet: it was sampled once, and a rate takes two samples
	// 15s later, the counter is at 103s.
	//   -> the node uses 0.2 cores, averaged over 15s
	// 15s later, the counter has been reset, and is at 1s.
	//   -> the node keeps its last usage, 0.2 cores: its CPU counter went backwards
	// 15s later, the counter is at 7s.
	//   -> the node uses 0.4 cores, averaged over 15s
}
