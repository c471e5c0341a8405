package preflight

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// maxPatchedReplicas bounds the commands of a remedy. Any user of a namespace can scale its StatefulSets to billions.
const maxPatchedReplicas = 20

// grownTemplates returns a rejection for each StatefulSet of a chart that requests larger claims. Claim templates are
// immutable. The dry run does not show that, because the applier expands the claims instead. Helm does not.
func (r *run) grownTemplates() []applier.Rejection {
	var rejections []applier.Rejection
	for _, e := range r.Changed() {
		set, isSet := e.New.Object.(*appsv1.StatefulSet)
		live, exists := r.snapshot.Object(e.New.Key).(*appsv1.StatefulSet)
		if !isSet || !exists || !r.Rendered.Has(e.New.Key) {
			continue
		}
		patches := claimPatches(live, set)
		if len(patches) == 0 {
			continue
		}

		grow := shellword.JoinRemedies(patches, ", ")
		if ptr.Deref(live.Spec.Replicas, 1) > maxPatchedReplicas {
			grow += ", the same for the claims of all further replicas"
		}
		deletion := shellword.Command("holdfast kubectl delete statefulset", live.Name).Flag("-n", live.Namespace).Flag("--cascade=orphan")
		problem := e.New.Problem(manifest.ReasonNotApplied, "spec.volumeClaimTemplates", "the size of a claim template is immutable",
			shellword.Remedyf("to grow the claims while the pods keep running, run %s, %q; or undo the edit", grow, deletion))
		rejections = append(rejections, applier.Rejection{Key: e.New.Key, Problems: []manifest.Problem{problem}, Immutable: true})
	}
	return rejections
}

// claimPatches returns the quoted commands that expand the claims of a StatefulSet to the sizes of its next version.
func claimPatches(live, next *appsv1.StatefulSet) (commands []shellword.Remedy) {
	for i, template := range next.Spec.VolumeClaimTemplates {
		size := template.Spec.Resources.Requests.Storage()
		if i >= len(live.Spec.VolumeClaimTemplates) {
			break
		}
		if old := live.Spec.VolumeClaimTemplates[i]; old.Name != template.Name || size.Cmp(*old.Spec.Resources.Requests.Storage()) <= 0 {
			continue
		}
		for replica := range min(max(ptr.Deref(live.Spec.Replicas, 1), 1), maxPatchedReplicas) {
			patch := shellword.Command("holdfast kubectl patch pvc", template.Name+"-"+poddata.ReplicaName(live, replica)).Flag("-n", live.Namespace)
			commands = append(commands, shellword.Remedyf("%q", patch.Flag("-p", fmt.Sprintf("spec: {resources: {requests: {storage: %s}}}", size))))
		}
	}
	return commands
}
