package store_test

import (
	"fmt"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// Two samples of a node's CPU counter yield its usage. After a reset of the counter, the last usage is served
// until there are two samples again.
func Example() {
	samples := store.New(store.Config{Resolution: 15 * time.Second})
	node := &store.Target{Name: "n1"}
	samples.Add(node)

	start := time.Now().Add(-30 * time.Second)
	scrape := func(after, cpuTime time.Duration) {
		counter := store.Counter{Time: start.Add(after).UnixMilli(), CPU: cpuTime.Nanoseconds()}
		snapshot := samples.Next(node, &store.Report{Node: store.Sample{Counter: counter, Memory: 1 << 30}})
		samples.Put(store.Record{Status: v1alpha1.ScrapeStatus{Name: node.Name, State: v1alpha1.OK}, Snapshot: snapshot})

		if usage, ok := samples.Snapshot(node.Name).NodeUsage(); ok {
			fmt.Printf("%dm over %v\n", usage.CPU/1e6, usage.Window)
		} else {
			fmt.Println("no usage yet")
		}
	}

	scrape(0, 100*time.Second)
	scrape(15*time.Second, 103*time.Second)
	scrape(30*time.Second, time.Second)

	// Output:
	// no usage yet
	// 200m over 15s
	// 200m over 15s
}
