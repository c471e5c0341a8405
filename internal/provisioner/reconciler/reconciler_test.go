package reconciler

import (
	"errors"
	"fmt"
	"os"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/deleter"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestRun uses the reconciler's own workers and the real table of cleanings.
func TestRun(t *testing.T) {
	n := newTestNode(t)
	n.podsDir += "/missing"
	device := n.addDevice("a")
	n.link(device, "b")
	n.link(device, "c")
	failures := make(chan error, 1)
	failures <- errInjected
	n.intercept = func(op string, effect func() error) error {
		if op != "create persistentvolumes" {
			return effect()
		}
		select {
		case err := <-failures:
			return err
		default:
			return effect()
		}
	}
	n.start()
	table := deleter.NewTable(deleter.TableConfig{Clean: n.deleter.Clean, Limit: func() int { return 1 }, Changed: n.cache.Touch})
	n.r.cfg.Tracker = table
	if err := errors.Join(n.r.Ready(), n.r.Wipe(t.Context(), n.hostPath("a"))); !errors.Is(err, errNotRunning) {
		t.Errorf("before Run: got %v, want %v", err, errNotRunning)
	}
	testkit.Run(t, table.Run)
	testkit.Run(t, n.r.Run)

	// awaitOffer also fails the test as soon as the disk has two PVs.
	awaitOffer := func(earlier *v1.PersistentVolume) (pv *v1.PersistentVolume) {
		t.Helper()
		testkit.Eventually(t, "the disk is offered", func() error {
			n.deliverEvents()
			n.discoverer.Scan(t.Context())
			pvs := n.api.list()
			if len(pvs) > 1 {
				t.Fatalf("the disk has %d PVs", len(pvs))
			}
			switch {
			case len(pvs) == 0 || pvs[0].UID == earlier.UID:
				return fmt.Errorf("the disk has no new PV; the entries are %+v", n.r.Entries())
			case !n.r.Settled(n.cache.Scan().Settings):
				return fmt.Errorf("the reconciler has not settled; the entries are %+v", n.r.Entries())
			}
			pv = pvs[0]
			return n.r.Ready()
		})
		return pv
	}
	pv := n.edit(awaitOffer(&v1.PersistentVolume{}), bind)
	writeSecret(t, device)
	awaitOffer(n.edit(pv, release))
	wantSecret(t, device, false)
	n.wantEvent(lifecycle.ReasonPodsNotVisible, "HostToContainer")
}

func TestForecast(t *testing.T) {
	n := newTestNode(t)
	for _, entry := range []string{"bound", "by-hand", "retained", "unmounted", "deeper/down"} {
		n.addTmpfs(entry)
		writeSecret(t, n.path(entry))
	}
	n.edit(n.upstreamPV("bound"), bind)
	n.claimByHand(n.hostPath("by-hand"))
	n.edit(n.upstreamPV("retained"), bind, retain)
	n.edit(n.upstreamPV("unmounted"), bind)
	disktest.Unmount(t, n.path("unmounted"))
	n.edit(n.upstreamPV("deeper/down"), bind)
	n.intercept = func(op string, _ func() error) error {
		t.Errorf("the forecast has tried to %s", op)
		return errInjected
	}
	n.start()

	got := map[string]lifecycle.Outcome{}
	for _, f := range n.r.Forecast(t.Context()) {
		got[f.Path] = f.Outcome
	}
	want := map[string]lifecycle.Outcome{
		n.hostPath("bound"):       lifecycle.OutcomeWiped,
		n.hostPath("by-hand"):     lifecycle.OutcomeIgnored,
		n.hostPath("retained"):    lifecycle.OutcomeRetained,
		n.hostPath("unmounted"):   lifecycle.OutcomeBlocked,
		n.hostPath("deeper/down"): lifecycle.OutcomeBlocked,
	}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("-got +want:\n%s", diff)
	}
}

// The records have only the fields that 0.1.0 wrote.
func TestRecordsOfTheFirstRelease(t *testing.T) {
	n := newTestNode(t)
	testkit.Must(t, os.Mkdir(n.path(".holdfast"), 0o700))
	const proof = `,"proof":{"method":"discard","verified":"every byte read back as zero","started":"2026-01-02T03:04:05Z","seconds":1.5,"content":%q}`
	pvs := map[string]*v1.PersistentVolume{}
	for entry, rec := range map[string]struct{ phase, more string }{
		"offered":  {"Offered", fmt.Sprintf(proof, "nothing")},
		"tainted":  {"Offered", fmt.Sprintf(proof, "ext4")}, // data was found after the wipe
		"bound":    {"Used", ""},
		"mount":    {"Used", ""},
		"wiping":   {"Wiping", ""},
		"retained": {"Used", `,"retain":true`},
	} {
		if entry == "mount" {
			n.addTmpfs(entry)
		} else if device := n.addDevice(entry); entry == "tainted" {
			disktest.Mkfs(t, "ext4", device)
		}
		id := diskprobe.New().Inspect(t.Context(), n.path(entry)).Identity.String()
		if entry != "wiping" && entry != "retained" {
			pv := n.edit(n.upstreamPV(entry), func(pv *v1.PersistentVolume) { pv.Annotations[localpv.AnnIdentity] = id })
			if rec.phase == "Used" {
				pv = n.edit(pv, bind)
			}
			pvs[entry] = pv
			rec.more += fmt.Sprintf(`,"pv":%q,"pvUID":%q,"claimUID":%q`, pv.Name, pv.UID, localpv.ClaimUID(pv))
		}
		if rec.phase != "Offered" {
			writeSecret(t, n.path(entry))
		}
		testkit.Must(t, os.WriteFile(n.path(".holdfast/"+entry+".json"), fmt.Appendf(nil,
			`{"version":1,"generation":3,"id":%q,"phase":%q,"identity":%s,"path":%q,"class":{"hostDir":%q,"mountDir":%q,`+
				`"blockCleanerCommand":["/scripts/blkdiscard.sh"],"volumeMode":"Filesystem","accessMode":"ReadWriteOnce","namePattern":"*",`+
				`"cleanTimeout":"168h0m0s","dirtyVolumePolicy":"Hold"}%s}`,
			entry, rec.phase, id, n.hostPath(entry), n.hostDir, n.dir, rec.more), 0o600))
	}

	n.awaitWiped("wiping")
	n.awaitWithheld("retained", lifecycle.StateHeld, "retained")
	n.awaitState("tainted", lifecycle.StateHeld, "wipe it")
	n.wantNoPV("tainted")
	for _, entry := range []string{"bound", "mount"} {
		n.awaitIntact(entry, lifecycle.StateBound, "")
		n.awaitWiped(entry, n.edit(pvs[entry], release))
	}
	n.wantExists(pvs["offered"])
	wantSecret(t, n.path("retained"), true)
}
