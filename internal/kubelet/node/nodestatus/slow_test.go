package nodestatus

import (
	"context"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// slowRuntime takes 15 s for one of its calls.
type slowRuntime struct {
	*fakeRuntime
	slow string
}

func (s slowRuntime) wait(ctx context.Context, call string) error {
	if call == s.slow {
		retry.Sleep(ctx, 15*time.Second)
	}
	return ctx.Err()
}

func (s slowRuntime) Images(ctx context.Context) ([]*runtimeapi.Image, error) {
	return []*runtimeapi.Image{{Id: "image"}}, s.wait(ctx, "Images")
}

func (s slowRuntime) SetPodCIDR(ctx context.Context, _ string) error {
	return s.wait(ctx, "SetPodCIDR")
}

func (s slowRuntime) Status(ctx context.Context) (*runtimeapi.StatusResponse, error) {
	if err := s.wait(ctx, "Status"); err != nil {
		return nil, err
	}
	return s.fakeRuntime.Status(ctx)
}

func TestSlowRuntime(t *testing.T) {
	for _, call := range []string{"Images", "SetPodCIDR", "Status"} {
		t.Run(call, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rig := newRig()
				rig.cfg.Runtime = slowRuntime{rig.runtime, call}
				rig.cfg.PodCIDR = "10.1.0.0/24"
				rig.machine.setPressure(v1.NodeDiskPressure)
				rig.api.node = &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}}
				rig.start(t)
				for range 10 {
					after(time.Minute)
					node := rig.api.current()
					if !isReady(node) || find(t, node, v1.NodeDiskPressure).Status != v1.ConditionTrue || len(node.Status.Images) != 1 {
						t.Fatalf("got %+v, want a ready node with disk pressure and an image", node.Status)
					}
				}
			})
		})
	}
}

// The default route never replaces the address to which the node's name resolves slowly.
func TestSlowDNS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		named := netip.MustParseAddr("192.0.2.1")
		finder := NewAddressFinder(AddressConfig{Node: "n1", Hostname: "n1"})
		finder.host = host{
			local: func() ([]netip.Addr, error) { return []netip.Addr{named}, nil },
			lookup: func(ctx context.Context, _ string) ([]netip.Addr, error) {
				if !retry.Sleep(ctx, 7*time.Second) {
					return nil, ctx.Err()
				}
				return []netip.Addr{named}, nil
			},
			route: func(net.IP) (net.IP, error) { return net.IPv4(192, 0, 2, 2), nil },
		}
		rig := newRig()
		rig.cfg.Addresses = finder
		<-rig.start(t).Ready()
		for range 200 {
			if got := rig.api.current().Status.Addresses[0].Address; got != named.String() {
				t.Fatalf("got address %s, want %s", got, named)
			}
			after(time.Second)
		}
	})
}

// upgradedRuntime reports another version at each query.
type upgradedRuntime struct {
	*fakeRuntime
	queries atomic.Int32
}

func (u *upgradedRuntime) Version(context.Context) (*runtimeapi.VersionResponse, error) {
	return &runtimeapi.VersionResponse{RuntimeName: "r", RuntimeVersion: string('0' + u.queries.Add(1))}, nil
}

func TestVersionIsQueriedOncePerConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reconnected := make(chan struct{})
		rig := newRig()
		rig.cfg.Runtime = &upgradedRuntime{fakeRuntime: rig.runtime}
		rig.cfg.AwaitReconnect = func(ctx context.Context) bool {
			select {
			case <-reconnected:
			case <-ctx.Done():
			}
			return ctx.Err() == nil
		}
		rig.start(t)
		for _, want := range []string{"r://1", "r://2"} {
			after(time.Minute)
			if got := rig.api.current().Status.NodeInfo.ContainerRuntimeVersion; got != want {
				t.Errorf("got version %s, want %s", got, want)
			}
			reconnected <- struct{}{}
		}
	})
}
