package writers

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// Predict returns a warning for each workload among docs whose pods would wait, or whose rollout would give
// its data a second writer. It needs neither a node nor images.
func Predict(docs []manifest.Document) []health.Problem {
	p := prediction{dirs: poddata.Directories{}}
	byKey := map[workload.Key]manifest.Document{}
	for _, d := range docs {
		byKey[serverOf(d.Object).key] = d
		p.add(d.Object)
	}
	p.locateClaims()

	var warnings []health.Problem
	for _, c := range p.conflicts() {
		d := byKey[c.key]
		if c.first == c.key {
			warnings = append(warnings, d.Warning(health.DataInUse, "spec.replicas",
				fmt.Sprintf("only one replica would run, because all would write %s, and %s", c.data, danger), replicaHint))
		} else {
			warnings = append(warnings, d.Warning(health.DataInUse, "",
				fmt.Sprintf("it and %s would run the same program on %s, so only one of them would start: %s", c.first, c.data, danger),
				"give the newer of the two a volume of its own, or remove one; or, "+poddata.SharingRemedy))
		}
	}

	for _, s := range p.servers {
		d := byKey[s.key]
		deployment, isDeployment := d.Object.(*appsv1.Deployment)
		if !isDeployment || poddata.DefaultsToRecreate(d.Written) || p.maxReplicas[s.key] > 0 {
			continue
		}
		if w := surgeWarning(deployment); w != nil {
			warnings = append(warnings, d.Warning(w.Code, w.Field, w.Message, w.Hint))
		}
	}
	return warnings
}

// A prediction applies the rule for servers to objects instead of pods.
type prediction struct {
	// servers are those that do not declare sharing. A workload may be there in several versions.
	servers     []server
	maxReplicas map[workload.Key]int32 // of autoscalers
	claims      []*v1.PersistentVolumeClaim
	volumes     []*v1.PersistentVolume
	dirs        poddata.Directories
}

// A conflict is a workload that would wait for first, which is the workload itself if it has several replicas.
type conflict struct {
	key, first workload.Key
	data       poddata.Location
}

// add records an object, which may be nil or of any kind.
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
		if s := serverOf(obj); s.replicas > 0 && !declaresSharing(obj) {
			p.servers = append(p.servers, s)
		}
	}
}

// declaresSharing reports whether a workload or its pod template declares sharing. obj may be nil.
func declaresSharing(obj runtime.Object) bool {
	if template, _ := workload.Template(obj); template != nil && poddata.DeclaresSharing(template.Annotations) {
		return true
	}
	return obj != nil && poddata.DeclaresSharing(metaOf(obj).GetAnnotations())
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

// conflicts returns at most one conflict for each server.
func (p *prediction) conflicts() []conflict {
	programs := make([][]poddata.Program, len(p.servers))
	var conflicts []conflict
	for i, s := range p.servers {
		programs[i] = s.programs()
		if len(programs[i]) == 0 {
			continue
		}

		found := p.amongReplicas(s)
		for j, earlier := range p.servers[:i] {
			if same := p.dirs.Duplicates(programs[i], programs[j]); len(same) > 0 && earlier.key != s.key {
				found = &conflict{key: s.key, first: earlier.key, data: same[0].Data}
				break
			}
		}
		if found != nil {
			conflicts = append(conflicts, *found)
		}
	}
	return conflicts
}

// amongReplicas returns the conflict between the replicas of a server, or nil.
func (p *prediction) amongReplicas(s server) *conflict {
	if max(s.replicas, p.maxReplicas[s.key]) < 2 {
		return nil
	}
	replica := func(i int32) []poddata.Program { return poddata.Programs(s.key.Namespace, s.spec(i)) }
	for _, program := range p.dirs.Duplicates(replica(1), replica(0)) {
		var claim *v1.PersistentVolumeClaim
		name, _, _ := program.Data.Claim()
		if i := slices.IndexFunc(p.claims, func(c *v1.PersistentVolumeClaim) bool { return c.Namespace == name.Namespace && c.Name == name.Name }); i >= 0 {
			claim = p.claims[i]
		}
		if !isForReplicas(p.dirs.Resolve(program.Data), claim) {
			return &conflict{key: s.key, first: s.key, data: program.Data}
		}
	}
	return nil
}
