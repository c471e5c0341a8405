package reconciler

import (
	"errors"
	"fmt"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

var errInjected = errors.New("injected fault")

// A fault takes the place of an effect of the provisioner, which then gets an error.
type fault func(n *testNode, effect func() error)

func fails(*testNode, func() error)                {}
func losesResult(_ *testNode, effect func() error) { _ = effect() }
func crashes(n *testNode, _ func() error)          { n.crashed = true }

// TestFaultAtEveryStep repeats the life of a device, each time with a fault at another effect of the
// provisioner. The data is in the middle of the device, so only the record shows that it is there.
func TestFaultAtEveryStep(t *testing.T) {
	testenv.Need(t, "root", "loop")
	wiped := func(n *testNode) {
		pv := n.use("a")
		wantSecret(n.t, n.path("a"), true)
		n.awaitWiped("a", n.edit(pv, release))
	}
	retained := func(n *testNode) {
		pv := n.edit(n.use("a"), retain, release)
		n.awaitIntact("a", lifecycle.StateReleased, "retained")
		n.deletePV(pv)
		n.awaitWithheld("a", lifecycle.StateHeld, "retained")
	}
	for name, test := range map[string]struct {
		life  func(*testNode)
		fault fault
	}{
		"wiped, with a failure":     {wiped, fails},
		"wiped, with a lost result": {wiped, losesResult},
		"wiped, with a crash":       {wiped, crashes},
		"retained, with a crash":    {retained, crashes},
	} {
		for step, injected := 1, true; injected && !t.Failed(); step++ {
			injected = false
			t.Run(fmt.Sprintf("%s/%d", name, step), func(t *testing.T) {
				n := newTestNode(t)
				n.addDevice("a")
				steps := 0
				n.intercept = func(op string, effect func() error) error {
					if op == "create persistentvolumes" {
						wantSecret(t, n.path("a"), false)
					}
					steps++
					switch {
					case n.crashed:
						return errInjected
					case steps == step:
						t.Log("the fault is in:", op)
						injected = true
						test.fault(n, effect)
						return errInjected
					default:
						return effect()
					}
				}
				test.life(n)
			})
		}
	}
}
