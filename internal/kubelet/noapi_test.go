package kubelet_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/cri"
	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crifake"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/podcgroup"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// Without an API server and without listeners, the node becomes ready, runs a static pod and
// removes it.
func TestWithoutAPI(t *testing.T) {
	testenv.Need(t, "root") // cgroups
	const parent = cgroupParent + "-no-api"
	runtime, dir := crifake.Start(t), t.TempDir()
	runtime.AddImage("demo:1")
	runtime.SetEvents(true)
	socket := filepath.Join(t.TempDir(), "cri.sock")
	runtime.Listen(t, socket)
	k, err := kubelet.New(kubelet.Config{
		NodeName: "n1", Addresses: []netip.Addr{netip.MustParseAddr("127.0.0.1")}, Dir: dir, LogDir: filepath.Join(dir, "logs"),
		RuntimeEndpoint: "unix://" + socket, CgroupParent: parent,
		Metrics: prometheus.NewRegistry(), Log: slog.New(slog.NewTextHandler(t.Output(), nil)),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cgroups, err := podcgroup.New(podcgroup.Config{Parent: parent})
		if err == nil {
			err = cgroups.RemoveAll(context.WithoutCancel(t.Context()))
		}
		if err := errors.Join(err, k.Close()); err != nil {
			t.Error(err)
		}
	})
	testkit.Run(t, k.Run)

	k.SetManifests(parse(t, webPod))
	<-k.Ready()
	<-k.Synced()
	testkit.Eventually(t, "the pod is running", func() error {
		if pods := k.Pods(); len(pods) != 1 || pods[0].Status.Phase != v1.PodRunning {
			return fmt.Errorf("pods: %v", pods)
		}
		return nil
	})
	k.SetManifests(nil)
	testkit.Eventually(t, "the pod is removed", func() error {
		pods, err := cri.New(runtime.Conn(), cri.Config{}).Pods(t.Context())
		if err == nil && len(pods) > 0 {
			err = fmt.Errorf("the runtime has %v", pods)
		}
		return err
	})
}
