package devices_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/fakes/deviceplugin"
	"github.com/holdfast-dev/holdfast/test/faults/rpcfault"
)

// TestFailedCalls fails each call in each way. The pod, or its successor after its deletion, then gets
// all devices, and the plugin resets them before the container starts.
func TestFailedCalls(t *testing.T) {
	for _, call := range []string{"GetPreferredAllocation", "Allocate", "PreStartContainer"} {
		for _, mode := range rpcfault.Modes() {
			for _, name := range []string{"first", "second"} {
				for _, restart := range []bool{false, true} {
					t.Run(fmt.Sprintf("%s/%s/%s pod/restart=%v", call, mode, name, restart), func(t *testing.T) {
						failCall(t, call, mode, name, restart)
					})
				}
			}
		}
	}
}

func failCall(t *testing.T, call string, mode rpcfault.Mode, nextPod string, restart bool) {
	dir := shortTempDir(t)
	a := startAgent(t, dir)
	p, _ := plugin(t, dir, func(c *deviceplugin.Config) {
		c.PreStart = true
		c.Prefer = func(available, _ []string, count int) []string { return available[:count] }
	})
	a.counts("4", "4")

	p.Faults.Fail(call, mode)
	first := podOf("first", requesting("x", "4"))
	err := a.admit(first)
	if err == nil {
		_, err = a.Container(t.Context(), first, &first.Spec.Containers[0])
	}
	if err == nil || !strings.Contains(err.Error(), "injected fault") {
		t.Fatalf("got %v, want the plugin's error", err)
	}
	if restart {
		a.stop()
		a = startAgent(t, dir)
		a.counts("4", "4")
	}

	next := podOf(nextPod, requesting("x", "4"))
	if err := a.admit(next); err != nil {
		t.Fatal(err)
	}
	p.Faults.Settle()
	before := len(p.Calls())
	if got := a.variable(next, 0); got != "a b c d" {
		t.Errorf("the container has the devices %q", got)
	}
	if got := strings.Join(p.Calls()[before:], ", "); got != "PreStartContainer a b c d" {
		t.Errorf("calls before the container's start: %q", got)
	}
	if a.admit(podOf("third", requesting("x", "1")), next) == nil {
		t.Error("a device was allocated twice")
	}
}

// shortTempDir is t.TempDir without the test's name, which would make the path of a socket too long.
func shortTempDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "devices") //nolint:usetesting // see above
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}
