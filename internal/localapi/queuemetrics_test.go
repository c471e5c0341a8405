package localapi

import (
	"slices"
	"strings"
	"testing"

	"k8s.io/client-go/util/workqueue"
	"k8s.io/component-base/metrics/legacyregistry"
)

// Which provider wins depends on the order in which the linked packages are initialized.
func TestQueuesUseOurProvider(t *testing.T) {
	workqueue.NewTypedWithConfig(workqueue.TypedQueueConfig[string]{Name: "test"}).ShutDown()
	families, err := legacyregistry.DefaultGatherer.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var help []string
	for _, f := range families {
		if strings.HasPrefix(f.GetName(), "workqueue_") {
			help = append(help, f.GetHelp())
		}
	}
	if !slices.Contains(help, "Time spent so far on all items in progress.") {
		t.Errorf("the work queue metrics are not those of package queuemetrics: %q", help)
	}
}
