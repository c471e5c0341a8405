package observed_test

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// A pod's worker waits for a status newer than its last action, so it never starts a container twice.
// Simulated: the worker, the clock, and the inspections of the container runtime.
func Example() {
	const uid = "web"
	cache := observed.NewCache()
	at := func(second int) time.Time { return time.Date(2026, 1, 1, 12, 0, second, 0, time.UTC) }
	inspect := func(began time.Time, state observed.State) {
		cache.Set(uid, &observed.Status{UID: uid, Containers: []observed.ContainerStatus{{Name: "app", State: state}}}, nil, began)
	}
	describe := func(status *observed.Status, err error) string {
		if err != nil {
			return err.Error()
		}
		return string(status.Container("app").State)
	}

	fmt.Println("At 12:00:00, an inspection finds that a container has exited.")
	inspect(at(0), observed.Exited)
	fmt.Println("  -> the cache has:", describe(cache.Get(uid)))

	fmt.Println("At 12:00:01, the worker restarts the container, and requests a newer status.")
	newer := make(chan string)
	go func() { newer <- describe(cache.GetNewerThan(context.Background(), uid, at(1))) }()
	select {
	case state := <-newer:
		fmt.Println("  -> the worker gets:", state)
		return
	case <-time.After(100 * time.Millisecond):
		fmt.Println("  -> the worker waits, because the cache still has:", describe(cache.Get(uid)))
	}

	fmt.Println("At 12:00:02, an inspection finds the container running.")
	inspect(at(2), observed.Running)
	fmt.Println("  -> the worker gets:", <-newer)

	fmt.Println("A slow inspection from 12:00:00 finishes last, and reports the old exit.")
	inspect(at(0), observed.Exited)
	fmt.Println("  -> the cache has:", describe(cache.Get(uid)))

	// Output:
	// At 12:00:00, an inspection finds that a container has exited.
	//   -> the cache has: exited
	// At 12:00:01, the worker restarts the container, and requests a newer status.
	//   -> the worker waits, because the cache still has: exited
	// At 12:00:02, an inspection finds the container running.
	//   -> the worker gets: running
	// A slow inspection from 12:00:00 finishes last, and reports the old exit.
	//   -> the cache has: running
}
