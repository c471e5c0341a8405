package backupmodel

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/test/harness/backuphost"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var flagSeeds = flag.Int("seeds", 0, "the number of hosts for each source (default: that of the test)")

// forEachHost runs a subtest for each source and each of some seeds. The host is not generated yet.
func forEachHost(t *testing.T, sources []source, seeds int, test func(h *host)) {
	testenv.Need(t, "root", "runtime", "loop", "mkfs.ext4", holdfastBin)
	testkit.DependOn(t, holdfastBin)
	first := testkit.Seed(t)
	for _, s := range sources {
		count := seeds
		if s.isSlow {
			count = 1
		}
		for seed := first; seed-first < uint64(cmp.Or(*flagSeeds, count)); seed++ {
			t.Run(fmt.Sprint(s.name, "/", seed), func(t *testing.T) {
				name := fnv.New64a()
				name.Write([]byte(s.name))
				test(&host{t: t, source: s, random: rand.New(rand.NewPCG(seed, name.Sum64()))})
			})
		}
	}
}

// TestStoppedNode restores claims, the node, and a new host, from each source.
func TestStoppedNode(t *testing.T) {
	t.Parallel()
	forEachHost(t, sources, 3, testStoppedNode)
}

func testStoppedNode(h *host) {
	h.t.Parallel()
	newStoppedNode(h)
	backup, saved := h.backUp()
	for _, step := range []func(command, tree){h.restoreClaims, h.restoreNode, h.restoreHost} {
		if step(backup, saved); h.t.Failed() {
			return
		}
	}
}

// TestFrozenBackups restores the backup file of each release over a node, none of whose data that backup has.
func TestFrozenBackups(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "xz", "unshare")
	archives, err := filepath.Glob("../e2e/testdata/releases/*.tar.xz")
	if err != nil || len(archives) == 0 {
		t.Fatalf("found no frozen release: %v", err)
	}
	var frozen []source
	for _, archive := range archives {
		frozen = append(frozen, frozenSource(archive))
	}
	forEachHost(t, frozen, 1, func(h *host) {
		h.t.Parallel()
		newStoppedNode(h)
		h.restoreNode(h.backUp())
		h.wantFrozenManifest()
	})
}

// A stoppedNode has the store and the volumes that its applications would have left, and never runs a pod.
type stoppedNode struct {
	*host
	agent *backuphost.Host
}

func newStoppedNode(h *host) {
	agent := backuphost.New(h.t)
	agent.Stop()
	h.must(os.RemoveAll(agent.ManifestDir()))
	h.must(os.Remove(agent.Path("state", "applied.json")))
	h.node = stoppedNode{h, agent}
	h.generate(agent.Disk)
	settings, err := json.Marshal(map[string]any{"manifestDir": h.manifests, "backups": map[string]any{"paths": h.pathModes}})
	h.must(err)
	agent.Configure(func(c *nodeconfig.Config) { h.must(json.Unmarshal(settings, c)) })
}

func (n stoppedNode) deploy(apps []*app) {
	n.agent.Start()
	defer n.agent.Stop()
	for _, a := range apps {
		n.agent.Put("deployments/default/"+a.name, a.deployment())
		for name, dir := range a.claims {
			n.addClaim(name, dir)
		}
	}
}

func (n stoppedNode) addClaim(name, dir string) {
	key := "default/" + name
	if dir == "" {
		n.agent.AddClaim(key, "")
		n.must(os.Remove(n.agent.NoteFile(key)))
		n.bind(name, n.agent.Dir(key))
		return
	}

	claim, pv := claimObjects(name, dir)
	claim.UID, claim.Status.Phase = types.UID(name), corev1.ClaimBound
	pv.UID, pv.Status.Phase = types.UID("pv-"+name), corev1.VolumeBound
	pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: claim.Namespace, Name: name, UID: claim.UID}
	n.agent.Put("persistentvolumes/"+name, pv)
	n.agent.Put("persistentvolumeclaims/"+key, claim)
}

func (stoppedNode) down()      {}
func (stoppedNode) uninstall() {}

func (n stoppedNode) start(output string) { n.startCommand(output) }

// recoverFromKill backs the node up, which must not read a mixture either. It may find volumes missing.
func (n stoppedNode) recoverFromKill() {
	stdout, stderr, err := n.run(command{args: []string{"backup", "--volumes", n.t.TempDir()}})
	n.logf("$ backup --volumes: %v\n%s%s", err, stdout, stderr)
}
