package writers

import (
	"fmt"
	"slices"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// A Conflict is a workload whose pods would wait while those of another workload run.
type Conflict struct {
	Workload, Other workload.Key
	Data            poddata.Location
}

// Cause says why the pods of the workload wait. It names the data as the waiting workload does. The other workload may
// have another claim or path for the same files, which the readers of the waiting pod's status must not learn.
func (c Conflict) Cause() string {
	return fmt.Sprintf("%s runs the same program on the files in %s, and %s", c.Other, c.Data, danger)
}

// Remedy says how to end the conflict.
func (c Conflict) Remedy() shellword.Remedy {
	return shellword.Remedyf("give %s a volume of its own, or mount the volume with readOnly; if it replaces %s, remove %[2]s; or, ",
		c.Workload.Name, c.Other.Name) + poddata.SharingRemedy
}

// Conflicts returns the pairs of declared workloads that the one-writer rule does not let run together. It lists each
// pair in both directions. dirs may be nil.
//
// running has the pods of workloads that are in no application. They count instead of the templates.
func Conflicts(declared *Declarations, running map[workload.Key][]*v1.Pod, dirs poddata.Directories) []Conflict {
	p := prediction{dirs: dirs, unsupplied: sets.KeySet(running)}
	for _, key := range sortedKeys(declared.Workloads) {
		switch d := declared.Workloads[key]; {
		case poddata.DeclaresSharing(declared.Releases[d.Release]), DeclaresSharing(d.Object):
		case len(running[key]) > 0:
			p.addPodSet(podSetOfPods(key, running[key]), d.Release)
		default:
			p.addPodSet(podSetOf(d.Object), d.Release)
		}
	}

	var conflicts []Conflict
	for i, others := range p.duplicatePairs() {
		conflicts = append(conflicts, p.copies(p.workloads[i], others)...)
	}
	return conflicts
}

// Predict returns a warning for each workload among docs whose pods would wait, or whose replicas would all write
// the same data. It needs neither a node nor images. docs are the documents of files, and not those of charts.
func Predict(docs []manifest.Document) []health.Problem {
	p := prediction{dirs: poddata.Directories{}}
	byKey := map[workload.Key]manifest.Document{}
	for _, d := range docs {
		byKey[podSetOf(d.Object).key] = d
		p.add(d.Object)
	}
	p.locateClaims()

	var warnings []health.Problem
	for i, others := range p.duplicatePairs() {
		s := p.workloads[i]
		d := byKey[s.key]
		earlier := slices.DeleteFunc(others, func(j int) bool { return j > i })
		copies := p.copies(s, earlier)
		exclusive, multiWriter := p.dataOfReplicas(s)
		switch {
		case len(copies) > 0:
			warnings = append(warnings, d.Warning(health.DataInUse, "",
				fmt.Sprintf("it and %s would run the same program on %s, so only one of them would start: %s", copies[0].Other, copies[0].Data, danger),
				"give the newer of the two a volume of its own, or remove one; or, "+poddata.SharingRemedy))
		case len(exclusive) > 0:
			warnings = append(warnings, d.Warning(health.DataInUse, "spec.replicas",
				fmt.Sprintf("only one replica would run, because all would write %s, and %s", exclusive[0], danger), hintReplicas))
		case len(multiWriter) > 0:
			warnings = append(warnings, d.Warning(health.RolloutSharesData, "spec.replicas",
				fmt.Sprintf("all replicas would write %s at the same time, and %s", multiWriter[0], danger), hintReplicas))
		}
	}
	return warnings
}

// A prediction applies the one-writer rule to objects instead of pods.
type prediction struct {
	// workloads are those that do not declare sharing.
	workloads   []predictedWorkload
	maxReplicas map[workload.Key]int32 // of autoscalers
	claims      []*v1.PersistentVolumeClaim
	volumes     []*v1.PersistentVolume
	dirs        poddata.Directories
	// unsupplied are the workloads that are not in the owner's files; see inline.go.
	unsupplied sets.Set[workload.Key]
}

type predictedWorkload struct {
	podSet
	release types.NamespacedName
	// allPrograms caches [podSet.programs].
	allPrograms []poddata.Program
}

// add records an object of any kind that no chart has rendered.
func (p *prediction) add(obj runtime.Object) {
	scales := func(namespace, kind, name string, replicas int32) {
		if p.maxReplicas == nil {
			p.maxReplicas = map[workload.Key]int32{}
		}
		p.maxReplicas[workload.Key{Kind: kind, Namespace: namespace, Name: name}] = replicas
	}
	switch obj := obj.(type) {
	case *v1.PersistentVolumeClaim:
		p.claims = append(p.claims, obj)
	case *v1.PersistentVolume:
		p.volumes = append(p.volumes, obj)
	case *autoscalingv1.HorizontalPodAutoscaler:
		scales(obj.Namespace, obj.Spec.ScaleTargetRef.Kind, obj.Spec.ScaleTargetRef.Name, obj.Spec.MaxReplicas)
	case *autoscalingv2.HorizontalPodAutoscaler:
		scales(obj.Namespace, obj.Spec.ScaleTargetRef.Kind, obj.Spec.ScaleTargetRef.Name, obj.Spec.MaxReplicas)
	default:
		if !DeclaresSharing(obj) {
			p.addPodSet(podSetOf(obj), types.NamespacedName{})
		}
	}
}

func (p *prediction) addPodSet(s podSet, release types.NamespacedName) {
	if s.replicas > 0 {
		p.workloads = append(p.workloads, predictedWorkload{podSet: s, release: release, allPrograms: s.programs()})
	}
}

// locateClaims finds the directories of the claims that name their volume, or that a volume names.
func (p *prediction) locateClaims() {
	for _, volume := range p.volumes {
		if ref := volume.Spec.ClaimRef; ref != nil {
			p.dirs.Add(types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}, volume)
		}
		for _, claim := range p.claims {
			if claim.Spec.VolumeName == volume.Name {
				p.dirs.Add(types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}, volume)
			}
		}
	}
}

// duplicatePairs returns, for each workload, the indexes of the others that run one of its programs on the same data.
func (p *prediction) duplicatePairs() [][]int {
	lists := make([][]poddata.Program, len(p.workloads))
	for i, s := range p.workloads {
		lists[i] = s.allPrograms
	}
	return p.dirs.DuplicatePairs(lists)
}

// copies returns a conflict for each of the others that runs a program of s on the same data; see [facts.checkCopy].
func (p *prediction) copies(s predictedWorkload, others []int) []Conflict {
	var conflicts []Conflict
	for _, i := range others {
		other := p.workloads[i]
		sameChart := s.release.Name != "" && s.release == other.release
		if other.key == s.key || sameChart {
			continue
		}
		same := p.dirs.Duplicates(s.allPrograms, other.allPrograms)
		if s.key.Namespace != other.key.Namespace && p.unsupplied.HasAny(s.key, other.key) {
			same = slices.DeleteFunc(same, func(program poddata.Program) bool { return program.Data.IsInlineCSI() })
		}
		if len(same) > 0 {
			conflicts = append(conflicts, Conflict{Workload: s.key, Other: other.key, Data: same[0].Data})
		}
	}
	return conflicts
}

// dataOfReplicas returns the data that all replicas of a workload would write, split by [isMultiWriter].
func (p *prediction) dataOfReplicas(s predictedWorkload) (exclusive, multiWriter []poddata.Location) {
	if max(s.replicas, p.maxReplicas[s.key]) < 2 {
		return nil, nil
	}
	replica := func(i int32) []poddata.Program { return poddata.Programs(s.key.Namespace, s.spec(i)) }
	for _, data := range dataOf(p.dirs.Duplicates(replica(1), replica(0))) {
		if isMultiWriter(data, p.dirs, p.claims) {
			multiWriter = append(multiWriter, data)
		} else {
			exclusive = append(exclusive, data)
		}
	}
	return exclusive, multiWriter
}
