//go:build full

package diskfaults

import (
	"context"
	"fmt"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/test/faults/deathpoint"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
)

// testCrashBetweenSteps takes a volume from discovery through a claim to its next offer,
// and kills the provisioner before one of the system calls by which it changes a record
// or the volume. Every write to the API lies between two of those.
func testCrashBetweenSteps(t *testing.T, c *controlplane.Test) {
	stride := 7
	if exhaustive() {
		stride = 1
	}
	for i, tc := range []struct {
		kind diskprobe.Kind
		// worse adds a power loss to the crash, and an operator who deletes the PV meanwhile.
		worse bool
	}{{diskprobe.Block, false}, {diskprobe.Block, true}, {diskprobe.Filesystem, false}, {diskprobe.Filesystem, true}} {
		steps := lifeWithCrash(t, c, tc.kind, -1, false)
		if len(steps) < 10 {
			t.Fatalf("a life has only these steps: %q", steps)
		}
		for before := 2 * i % stride; before < len(steps); before += stride {
			t.Run(fmt.Sprintf("%s worse=%v step %d", tc.kind, tc.worse, before), func(t *testing.T) {
				lifeWithCrash(t, c, tc.kind, before, tc.worse)
			})
		}
	}
}

// lifeWithCrash returns the steps of the first provisioner.
func lifeWithCrash(t *testing.T, c *controlplane.Test, kind diskprobe.Kind, before int, worse bool) []string {
	m := newMachine(t, c, settings.Hold)
	d := m.newDisk(kind)
	path := m.plug(d, m.slot("a"))

	ctx, cancel := context.WithCancel(t.Context())
	cmd, ended := m.command(ctx, true), make(chan struct{})
	var result deathpoint.Result
	go func() {
		defer close(ended)
		var err error
		if result, err = deathpoint.Run(deathpoint.Config{Cmd: cmd, Dir: "/", Before: before}); !result.Died && ctx.Err() == nil {
			t.Errorf("the provisioner ended by itself: %v", err)
		}
	}()
	stop := func() {
		cancel()
		<-ended
	}
	defer stop()

	death := ended
	nextOffer := func() (pv *v1.PersistentVolume) {
		m.await("the volume is offered", func() bool {
			select {
			case <-death:
				death = nil
				m.log.printf("died before the last of %q", result.Steps)
				if worse {
					m.reboot()
					for _, pv := range m.pvs() {
						m.deleteByHand(pv, true)
					}
				}
				m.start()
			default:
			}
			if worse { // a crash alone must need no operator
				m.wipeHeld()
			}
			pv = m.offerAt(path)
			return pv != nil
		})
		m.wantData(d, "")
		return pv
	}
	nextOffer()
	m.release(m.use(path))
	if pv := nextOffer(); !worse && pv.Annotations[localpv.AnnLastWipe] == "" {
		t.Error("the new PV has no proof of the wipe")
	}
	stop()
	return result.Steps
}

func testPowerCutAfterAWipe(t *testing.T, c *controlplane.Test) {
	m := newMachine(t, c, settings.Hold)
	d := m.newDisk(diskprobe.Filesystem)
	path := m.plug(d, m.slot("a"))
	m.start()
	m.release(m.use(path))
	m.awaitOffer(path)
	m.reboot()
	m.wantData(d, "")
}
