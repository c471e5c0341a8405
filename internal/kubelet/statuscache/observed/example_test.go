package observed_test

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// A pod worker has started a container. It waits for a status that is newer than that sync, because the cached
// status would make it start the container again.
func Example() {
	const uid = "web"
	cache := observed.NewCache()
	inspect := func(state observed.State, at time.Time) {
		cache.Set(uid, &observed.Status{UID: uid, Containers: []observed.ContainerStatus{{Name: "app", State: state}}}, nil, at)
	}

	synced := time.Now()
	inspect(observed.Exited, synced.Add(-time.Second))
	status, err := cache.Get(uid)
	fmt.Println("Get:", status.Container("app").State, err)

	var worker sync.WaitGroup
	worker.Go(func() {
		status, err := cache.GetNewerThan(context.Background(), uid, synced)
		fmt.Println("GetNewerThan:", status.Container("app").State, err)
	})
	inspect(observed.Running, synced.Add(time.Second))
	worker.Wait()

	// Output:
	// Get: exited <nil>
	// GetNewerThan: running <nil>
}
