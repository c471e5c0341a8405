package rules

import (
	"cmp"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// claimProblems reports failed volumes and claims without a volume. It omits a claim that already has a
// problem in known. A claim that only waits for its first pod has no warning event, so it is not reported.
func (e *evaluation) claimProblems(known []health.Problem) []health.Problem {
	var problems []health.Problem
	for _, pv := range e.PersistentVolumes {
		message := pv.Annotations[localpv.AnnCondition]
		if message == "" && pv.Status.Phase == v1.VolumeFailed {
			message = cmp.Or(pv.Status.Message, "its reclamation failed")
		}
		if object := workloads.Ref("PersistentVolume", pv); message != "" {
			problems = append(problems, health.Problem{
				Code: health.PersistentVolumeFailed, Severity: health.Error, Object: object, Message: message, Hint: "see " + e.command("describe", object),
			})
		}
	}

	reported := affected(known)
	used := sets.New[health.Object]()
	for _, pod := range e.Pods {
		if !workloads.HasEnded(pod) {
			used.Insert(workloads.ClaimsOf(pod)...)
		}
	}

	for _, claim := range e.Claims {
		object := workloads.Claim(claim.Namespace, claim.Name)
		p := health.Problem{Code: health.ClaimUnbound, Severity: health.Warning, Object: object, Hint: "see " + e.command("describe", object)}
		event := e.evidence.Warnings.Last(objectref.Of(claim), time.Time{}, "ProvisioningFailed", "FailedBinding", "VolumeMismatch")
		switch {
		case reported.Has(object):
			continue
		case claim.Status.Phase == v1.ClaimLost:
			p.Message = "its volume " + claim.Spec.VolumeName + " no longer exists"
		case claim.Status.Phase == v1.ClaimPending && event != nil:
			p.Message = event.Message
			p.Since = claim.CreationTimestamp.Time
		default:
			continue
		}
		if used.Has(object) {
			p.Severity = health.Error
		}
		problems = append(problems, p)
	}
	return problems
}

// deletedClaimProblems reports the claims that exist only because a pod still uses them. It omits the
// claims that the applier has reported, because the applier's problem also names the file and line.
func (e *evaluation) deletedClaimProblems() []health.Problem {
	users := map[health.Object]*v1.Pod{}
	for _, pod := range e.Pods {
		if workloads.HasEnded(pod) || pod.DeletionTimestamp != nil || pod.Spec.NodeName == "" {
			continue
		}
		for _, claim := range workloads.ClaimsOf(pod) {
			users[claim] = cmp.Or(users[claim], pod)
		}
	}

	var problems []health.Problem
	for _, claim := range e.Claims {
		object := workloads.Claim(claim.Namespace, claim.Name)
		pod := users[object]
		deleted := claim.DeletionTimestamp
		if pod == nil || deleted == nil || claim.Status.Phase != v1.ClaimBound {
			continue
		}
		if e.Now.Sub(deleted.Time) < applyGrace {
			continue
		}
		isReported := func(p health.Problem) bool {
			isRelated := p.Object == object || p.Object == e.owners.OfPod(pod)
			return p.Code == health.ClaimDeleting && isRelated
		}
		if slices.ContainsFunc(e.Reported, isReported) {
			continue
		}
		problems = append(problems, health.Problem{
			Code: health.ClaimDeleting, Severity: health.Warning, Object: object, Pod: pod.Name, Since: deleted.Time,
			Message: "the claim is being deleted: as soon as pod " + pod.Name + " stops, its data is deleted, unless the volume's reclaim policy is Retain",
			Hint:    shellword.Remedyf("to keep the data, first run %q", e.Kubectl.Arg("patch", "pv", claim.Spec.VolumeName).Flag("-p", `{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}`)),
		})
	}
	return problems
}
