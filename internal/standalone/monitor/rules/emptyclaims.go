package rules

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

const (
	annHelmRelease   = "meta.helm.sh/release-name"
	labelApplication = "app.kubernetes.io/name"
	labelComponent   = "app.kubernetes.io/component"

	// newClaimPeriod is how long a claim counts as new. Only names and labels suggest that
	// a claim replaces another claim, so the warning may be wrong and has to end by itself.
	newClaimPeriod = 7 * 24 * time.Hour
)

// emptyClaimProblems reports the claims of running pods that probably lack the data that was meant
// for them.
func (e *evaluation) emptyClaimProblems() []health.Problem {
	running := sets.New[health.Object]()
	for _, pod := range e.Pods {
		if pod.Status.Phase == v1.PodRunning {
			running.Insert(workloads.ClaimsOf(pod)...)
		}
	}
	unused := e.unusedClaims()

	var problems []health.Problem
	for _, claim := range e.Claims {
		object := workloads.Claim(claim.Namespace, claim.Name)
		if !running.Has(object) || claim.Annotations[lifecycle.AnnAcceptContents] == "true" {
			continue
		}
		message, remedy := e.whyEmpty(claim, unused)
		if message == "" {
			continue
		}
		accept := e.Kubectl.Arg("annotate", "pvc", claim.Name).Flag("-n", claim.Namespace).Arg(lifecycle.AnnAcceptContents + "=true")
		problems = append(problems, health.Problem{
			Code: health.ClaimStartedEmpty, Severity: health.Warning, Object: object, Message: message,
			Hint: shellword.Remedyf("%s; or, if the claim has the data that you want, run %q", remedy, accept),
		})
	}
	return problems
}

// whyEmpty returns the message and the remedy for a claim, or "" if nothing suggests that it lacks data.
func (e *evaluation) whyEmpty(claim *v1.PersistentVolumeClaim, unused []*v1.PersistentVolumeClaim) (message string, remedy shellword.Remedy) {
	isUnfilled := func(disk lifecycle.Status) bool {
		return disk.Unfilled && disk.PV != "" && disk.PV == claim.Spec.VolumeName
	}
	if slices.ContainsFunc(e.Disks, isUnfilled) {
		return "its import did not succeed, so its pods started with an empty volume",
			"stop its pods and repeat the import, which replaces what they have written only with --overwrite"
	}

	// A claim that was created while the clock was years ahead must not count as new for years.
	isNew := e.Now.Sub(claim.CreationTimestamp.Time).Abs() < newClaimPeriod
	choseItsData := claim.Annotations[lifecycle.AnnRecover] != ""
	if !isNew || choseItsData || lifecycle.Ephemeral(claim) {
		return "", ""
	}

	for _, old := range unused {
		isEarlier := old.Namespace == claim.Namespace && old.CreationTimestamp.Before(&claim.CreationTimestamp)
		if isEarlier && e.replaces(claim, old) {
			return fmt.Sprintf("it is new, and the earlier claim %s still has its data, which no workload uses", old.Name),
				"to use that data, first export this claim if its pods have written anything that you need, and then undo the rename"
		}
	}

	for _, disk := range e.Disks {
		name, inNamespace := strings.CutPrefix(disk.Claim, claim.Namespace+"/")
		if disk.State == lifecycle.StateReleased && inNamespace && e.replacesDeleted(claim, name) {
			return fmt.Sprintf("it is new, and the volume %s still has the data of the deleted claim %s", disk.PV, name),
				"holdfast disks shows how to get that data back"
		}
	}
	return "", ""
}

// unusedClaims returns the bound claims that no pod and no workload refers to. A workload without
// pods, such as a StatefulSet that was scaled down, still has a use for its claims.
func (e *evaluation) unusedClaims() []*v1.PersistentVolumeClaim {
	referenced := e.Stopped.Clone()
	for _, pod := range e.Pods {
		referenced.Insert(workloads.ClaimsOf(pod)...)
	}
	for _, w := range e.workloads {
		if w.Template == nil {
			continue
		}
		for _, name := range workload.PersistentClaims(&w.Template.Spec) {
			referenced.Insert(workloads.Claim(w.Object.Namespace, name))
		}
	}

	var unused []*v1.PersistentVolumeClaim
	for _, claim := range e.Claims {
		_, ofStatefulSet := e.statefulName(claim)
		isUsed := ofStatefulSet || referenced.Has(workloads.Claim(claim.Namespace, claim.Name))
		isRetained := claim.Status.Phase == v1.ClaimBound && claim.DeletionTimestamp == nil
		if isRetained && !isUsed {
			unused = append(unused, claim)
		}
	}
	return unused
}

// replaces reports whether claim looks like the successor of old.
func (e *evaluation) replaces(claim, old *v1.PersistentVolumeClaim) bool {
	if name, ok := e.statefulName(claim); ok {
		if name.isRenamed(old.Name) {
			return true
		}
		// The claims of other replicas have the same labels, but other data.
		if !strings.HasSuffix(old.Name, "-"+name.ordinal) {
			return false
		}
	}
	release := claim.Annotations[annHelmRelease]
	if release != "" && release == old.Annotations[annHelmRelease] {
		return true
	}
	application := claim.Labels[labelApplication]
	sameApplication := application != "" && application == old.Labels[labelApplication]
	return sameApplication && claim.Labels[labelComponent] == old.Labels[labelComponent]
}

// replacesDeleted is like replaces, for a deleted claim of which only the name is known.
func (e *evaluation) replacesDeleted(claim *v1.PersistentVolumeClaim, old string) bool {
	if old == claim.Name {
		return true
	}
	if name, ok := e.statefulName(claim); ok {
		return name.isRenamed(old)
	}
	release := claim.Annotations[annHelmRelease]
	return release != "" && strings.HasPrefix(old+"-", release+"-")
}

// A statefulName has the parts of TEMPLATE-SET-ORDINAL, the name of a StatefulSet's claim.
type statefulName struct {
	template string
	set      string
	ordinal  string
}

// statefulName splits the name of a claim that belongs to an existing StatefulSet.
func (e *evaluation) statefulName(claim *v1.PersistentVolumeClaim) (_ statefulName, ok bool) {
	for _, set := range e.StatefulSets {
		if set.Namespace != claim.Namespace {
			continue
		}
		for _, template := range set.Spec.VolumeClaimTemplates {
			ordinal, hasPrefix := strings.CutPrefix(claim.Name, template.Name+"-"+set.Name+"-")
			if _, err := strconv.ParseUint(ordinal, 10, 32); hasPrefix && err == nil {
				return statefulName{template: template.Name, set: set.Name, ordinal: ordinal}, true
			}
		}
	}
	return statefulName{}, false
}

// isRenamed reports whether another name differs only in the template or only in the StatefulSet.
func (n statefulName) isRenamed(other string) bool {
	rest, sameOrdinal := strings.CutSuffix(other, "-"+n.ordinal)
	sameTemplate := strings.HasPrefix(rest, n.template+"-")
	sameSet := strings.HasSuffix(rest, "-"+n.set)
	return sameOrdinal && (sameTemplate || sameSet)
}
