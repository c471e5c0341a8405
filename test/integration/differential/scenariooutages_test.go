//go:build full

package differential

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

// The steps with an outage. In a switch the two nodes exchange their kubelets, so each kubelet adopts the other's pod.
var (
	restart       = step{name: string(kubeletRestart), outage: kubeletRestart, keepsContainers: true, sequel: []step{awaitSync}}
	switchKubelet = step{name: string(kubeletSwitch), outage: kubeletSwitch, keepsContainers: true, sequel: []step{awaitSync}}
	reboot        = step{name: string(nodeReboot), outage: nodeReboot}
	snapshotEtcd  = step{name: string(etcdSnapshot), outage: etcdSnapshot, keepsContainers: true}
	restoreEtcd   = step{name: string(etcdRestore), outage: etcdRestore, keepsContainers: true}
)

// awaitSync makes a harmless change to the spec. A kubelet may report a pod before it acts on it, but it reports the next
// generation only after it has.
var awaitSync = step{name: "await a sync", keepsContainers: true, do: func(s *side) error {
	if s.isStatic {
		return nil
	}
	return patch(fmt.Sprintf("{spec: {activeDeadlineSeconds: %d}}", 100000-s.pod.Generation)).do(s)
}}

// meanwhile returns a step with an outage during which the actions of other steps happen. It ends as the last of them does.
func (st step) meanwhile(others ...step) step {
	combined := others[len(others)-1]
	combined.name, combined.outage = st.name, st.outage
	for _, other := range others {
		combined.name += "\n  meanwhile: " + other.name
	}
	combined.do = func(s *side) error {
		for _, other := range others {
			if err := other.do(s); err != nil {
				return err
			}
		}
		return nil
	}
	return combined
}

// then returns the step with [step.sequel] extended.
func (st step) then(next ...step) step {
	st.sequel = append(slices.Clip(st.sequel), next...)
	return st
}

// noteOutage keeps what was true before an outage from ending its step.
func (s *side) noteOutage(o outage) error {
	if o.isOfEtcd() {
		// The restored status has the earlier counts. It cannot end the step, because the pod is not at rest by it.
		clear(s.restartCounts)
		return nil
	}
	if o == kubeletSwitch {
		s.inherited = s.lastFacts
	}
	if o == nodeReboot {
		journal := readText(filepath.Join(s.dir, "journal"))
		for name, entries := range s.journal() {
			if strings.HasSuffix(entries, "start stay; ") {
				journal += name + " power cut\n"
			}
		}
		clear(s.processes)
		if err := s.write("journal", journal); err != nil {
			return err
		}
	}

	// Either kubelet reports the host's address again, and neither depends on the one in the API.
	s.awaitsStatus = !hasFinished(s.pod)
	if !s.awaitsStatus {
		return nil
	}
	const withoutAddress = `{"status": {"hostIP": null, "hostIPs": null}}`
	_, err := s.pods().Patch(s.t.Context(), s.podName(), types.MergePatchType, []byte(withoutAddress), metav1.PatchOptions{}, "status")
	return err
}

// withoutInherited returns the last facts of two sides, without those that neither has changed since a switch. If such a
// fact differs, that was accepted before the switch, and each kubelet has only kept what the other left.
func withoutInherited(ours, theirs *side) (a, b facts) {
	isInherited := func(key string, _ any) bool {
		return ours.inherited != nil && ours.lastFacts[key] == ours.inherited[key] && theirs.lastFacts[key] == theirs.inherited[key]
	}
	a, b = maps.Clone(ours.lastFacts), maps.Clone(theirs.lastFacts)
	maps.DeleteFunc(a, isInherited)
	maps.DeleteFunc(b, isInherited)
	return a, b
}

// checkContinuity checks what an outage must not change on either node.
func (s *side) checkContinuity() error {
	if s.awaitsStatus {
		return errors.New("the new kubelet has not reported the pod")
	}
	for name, p := range s.kept {
		if !p.isAlive() {
			return fmt.Errorf("container %s has not survived", name)
		}
	}
	return s.fallenCount
}

// noteRestartCount records a container's count. Upstream lowers those of init containers, but Holdfast must not.
func (s *side) noteRestartCount(c v1.ContainerStatus) {
	if last := s.restartCounts[c.Name]; c.RestartCount < last && s.host.runsHoldfast {
		s.fallenCount = fmt.Errorf("the restart count of %s has fallen from %d to %d", c.Name, last, c.RestartCount)
	}
	s.restartCounts[c.Name] = c.RestartCount
}

// ownImage are the fields of a container whose image no other scenario uses.
const ownImage = `image: "` + workloadImage + `NAME", imagePullPolicy: Never`

func (s *side) importOwnImage() {
	importWorkload(s.t, s.host.Node, s.name, ociimage.Image{Env: []string{"OWNER=" + s.name}})
}

// These steps take away what a container needs in order to start, and provide it again. A kubelet notices the deletion of a
// Secret after an unknown time, so that must happen during an outage.
var (
	removeImage  = step{name: "remove the image", do: func(s *side) error { return s.host.removeImage(s.t.Context(), workloadImage+s.name) }}
	restoreImage = step{name: "restore the image", do: func(s *side) error { s.importOwnImage(); return nil }}
	deleteSecret = step{name: "delete the Secret", do: func(s *side) error {
		return s.host.Admin.CoreV1().Secrets(s.host.Name).Delete(s.t.Context(), s.name, metav1.DeleteOptions{})
	}}
	restoreSecret = putObjects("", 1)
)

// withoutSecret returns the ways in which a container meets a new sandbox after its Secret was deleted.
func withoutSecret(container string) (afterReboot, afterKill step) {
	stuck := waitsFor(container, "CreateContainerConfigError")
	return reboot.meanwhile(deleteSecret).stuckAt(stuck).then(restoreSecret),
		restart.meanwhile(deleteSecret, killSandbox).stuckAt(stuck).then(restoreSecret)
}

// withoutImage is like withoutSecret, for a container with [ownImage].
func withoutImage(container string) (afterReboot, afterKill step) {
	stuck := waitsFor(container, "ErrImageNeverPull")
	return reboot.meanwhile(removeImage).stuckAt(stuck).then(restoreImage),
		removeImage.then(killSandbox.stuckAt(stuck), restoreImage)
}

func waitsFor(container, reason string) string {
	return `\[` + container + `\]\.state\.waiting\.reason: ` + reason
}
