package provisioner

import (
	"testing"

	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/test/fakes/fakewatch"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// What a provisioner does is tested in package reconciler, and with a control plane in test/integration/provisioner.
func TestNoGoroutineOutlivesRun(t *testing.T) {
	defer goleak.VerifyNone(t)
	p, err := New(Config{
		NodeName: "n",
		Client: fakewatch.NewClientset(
			&v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n", Labels: map[string]string{v1.LabelHostname: "n"}}},
			&storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "fast"}},
		),
		Settings: &settings.Settings{StorageClassMap: map[string]settings.Class{"fast": {HostDir: "/mnt", MountDir: t.TempDir()}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	goleak.VerifyNone(t) // New starts nothing
	if p.Ready() == nil {
		t.Error("ready before it runs")
	}
	defer testkit.Run(t, p.Run)()
	testkit.Eventually(t, "the provisioner is ready", p.Ready)
	if got := p.EmptyClasses(); len(got) != 1 || got[0].Path != "/mnt" {
		t.Errorf("got the empty classes %+v, want one at /mnt", got)
	}
}
