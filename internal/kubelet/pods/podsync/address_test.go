package podsync

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
)

func TestContainersWaitUntilTheirAddressIsDrained(t *testing.T) {
	var w *world
	var drained []string
	w = newWorld(t, func(c *Config) {
		c.WaitDrained = func(_ context.Context, addr netip.Addr) {
			w.wantRunning("")
			drained = append(drained, addr.String())
		}
	})
	w.mustSync()
	w.mustSync() // the address is the pod's own by now, and may be an endpoint
	w.wantRunning("main")
	if want := w.inspect().IPs; len(want) == 0 || !slices.Equal(drained, want) {
		t.Errorf("waited for %q, want %q", drained, want)
	}
}

func TestPodIPFollowsTheNodesFamily(t *testing.T) {
	for hostIP, want := range map[string]string{"192.0.2.1": "10.1.0.7", "2001:db8::1": "fd00::7"} {
		w := newWorld(t, nil)
		w.mustSync()
		w.exit("main", 1)
		w.cfg.Node = func() *criconfig.Node {
			return &criconfig.Node{Name: "n", IPs: []string{hostIP}, PodLogs: w.root + "/logs"}
		}
		w.main().Env = []v1.EnvVar{{Name: "IP", ValueFrom: &v1.EnvVarSource{FieldRef: &v1.ObjectFieldSelector{FieldPath: "status.podIP"}}}}
		status := w.inspect()
		status.IPs = strings.Fields("10.1.0.7 fd00::7")
		if _, err := w.SyncPod(t.Context(), w.pod, nil, status); err != nil {
			t.Fatal(err)
		}

		got := ""
		for _, env := range w.fake.Config(w.newest("main").ID).GetEnvs() {
			if env.GetKey() == "IP" {
				got = string(env.GetValue())
			}
		}
		if got != want {
			t.Errorf("on a node with %s, status.podIP is %q, want %q", hostIP, got, want)
		}
	}
}
