//go:build full

package e2e

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// addLargeApplication adds an application whose image takes long to download. The other applications are edited
// meanwhile, and the agent restarts.
func (o *owner) addLargeApplication() {
	name := "photos-" + o.next()
	image := o.registryAddress + "/" + name + ":1"
	o.registry.Push(o.t, name, "1", largeArchive(o.t, image))
	speedUp := o.registry.SlowDown(name)
	defer speedUp()

	o.write(name+".yaml", shortestDeployment(name, image, "first"))
	o.awaitDownload(name)
	o.editTags()
	o.verify()
	o.restartNodeAgent()
	o.awaitDownload(name)

	speedUp()
	o.waitForApp(name)
	if restarts, pulls := o.registry.Restarts(name), o.registry.Pulls(name); restarts != 0 || pulls != 1 {
		o.t.Fatalf("%s: got %d blobs that began again and %d counted pulls, want 0 and 1", name, restarts, pulls)
	}

	o.remove(name + ".yaml")
	o.poll(name+" is removed", func() error {
		if slices.ContainsFunc(o.report().Workloads, func(w control.Workload) bool { return w.Name == name }) {
			return fmt.Errorf("deployment %s exists", name)
		}
		return nil
	})
}

// exceedRateLimit edits the applications while the registry grants no pull. An edit whose image is on the node goes
// ahead, and one with a new image is held until the limit has passed.
func (o *owner) exceedRateLimit() {
	o.registry.Fail(http.StatusTooManyRequests)
	defer o.registry.Fail(0)
	o.editPods()
	o.verify()

	o.editTags()
	for _, a := range o.apps {
		o.awaitOutcome(a, "Held")
		if _, err := a.querySetting(); err != nil {
			o.t.Fatalf("%s is Held, but does not serve: %v", a.Name, err)
		}
	}
}
