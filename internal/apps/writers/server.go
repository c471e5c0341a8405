package writers

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

const (
	danger      = "two servers on the same files can destroy a database"
	replicaHint = "use one replica; or, " + poddata.SharingRemedy
)

func copyHint(second, first workload.Key) string {
	return fmt.Sprintf("give %s a volume of its own, or mount the volume with readOnly; if it replaces %s, remove %[2]s; or, %s", second.Name, first.Name, poddata.SharingRemedy)
}

// untilOtherWorkloadYields returns the wait of a copy, which leaves its workload without a pod.
func (d decision) untilOtherWorkloadYields(first workload.Key, p poddata.Program) *succession.Wait {
	return &succession.Wait{
		Lasting: true, Severity: health.Error,
		Message: fmt.Sprintf("a pod waits, because %s uses %s with the same program, and %s", first, p.Data, danger),
		Hint:    copyHint(d.Workload, first),
	}
}

func untilOnlyReplica(data poddata.Location) *succession.Wait {
	return &succession.Wait{
		Lasting: true, Severity: health.Warning,
		Message: fmt.Sprintf("only one replica runs, because all would write %s, and %s", data, danger),
		Hint:    replicaHint,
	}
}

// own describes the pod's workload, and reports whether the rule for servers applies to it. A pod that has been
// denied remains a server of an application while that application is being removed.
func (d decision) own(ctx context.Context) (w description, applies bool, err error) {
	w, err = d.workloadOf(ctx, d.Writer)
	return w, err == nil && (w.ofApplication || d.WasDenied) && !w.shares, err
}

// awaitPod is the rule for a server and another pod with its data.
func (d decision) awaitPod(ctx context.Context, other succession.Writer) (*succession.Wait, error) {
	own, applies, err := d.own(ctx)
	if !applies {
		return nil, err
	}
	if other.Workload == d.Workload {
		return d.awaitReplica(ctx, own, other)
	}

	theirs, err := d.workloadOf(ctx, other)
	if err != nil || theirs.shares {
		return nil, err
	}
	if wait, err := d.awaitHandover(ctx, own, other, theirs); wait != nil || err != nil {
		return wait, err
	}

	same := d.Directories.Duplicates(d.Programs(), other.Programs())
	switch {
	case len(same) == 0 || !other.Started:
		return nil, nil
	case other.Terminating: // if its workload creates another pod, it has a place
		return untilStopped(other, same[0].Data, ""), nil
	}
	if isRemoved, err := d.isRemoved(ctx, other, d.Data); isRemoved || err != nil {
		return untilStopped(other, same[0].Data, ""), err
	}
	wait := d.untilOtherWorkloadYields(other.Workload, same[0])
	if theirs.ofApplication {
		d.yield(other.Workload, same)
	} else { // it has started without waiting, so it may well be the copy
		wait.Hint = fmt.Sprintf("delete %s, which is in no file, or give one of the two a volume of its own; or, %s", other.Workload, poddata.SharingRemedy)
	}
	return wait, nil
}

// awaitHandover is for data that one of two workloads no longer writes, although it has a pod with that data.
// That pod must end, or never start, before a pod of the other workload starts.
func (d decision) awaitHandover(ctx context.Context, own description, other succession.Writer, theirs description) (*succession.Wait, error) {
	if data := d.Directories.Shared(d.Data, other.Data); hasController(d.Workload) && !other.Terminating {
		if isLeaving, err := d.isLeaving(ctx, own, d.Pod, data); isLeaving || err != nil {
			return d.awaitSuccessor(ctx, other, theirs, data, err)
		}
	}

	data := d.contested(other)
	if len(data) == 0 || !other.Started || other.Terminating || !hasController(other.Workload) {
		return nil, nil
	}
	if isLeaving, err := d.isLeaving(ctx, theirs, other.Pod, data); !isLeaving {
		return nil, err
	}
	wait := untilStopped(other, data[0], fmt.Sprintf("%s no longer uses that data, but has yet to replace its pod; check its rollout", other.Workload))
	return wait, d.evict(ctx, theirs, other.Pod)
}

// awaitSuccessor is for a pod whose workload no longer writes its data. Of two such pods, both start as they did before.
func (d decision) awaitSuccessor(ctx context.Context, other succession.Writer, theirs description, data []poddata.Location, err error) (*succession.Wait, error) {
	if err != nil {
		return nil, err
	}
	if hasController(other.Workload) {
		if isLeaving, err := d.isLeaving(ctx, theirs, other.Pod, data); isLeaving || err != nil {
			return nil, err
		}
	}
	return untilReplaced(data[0]), nil
}

func untilReplaced(data poddata.Location) *succession.Wait {
	return &succession.Wait{
		Message: fmt.Sprintf("an outdated pod does not start, because a newer pod has %s", data),
		Hint:    "the pod is removed when its workload's new pod is ready",
	}
}

// isLeaving reports whether a pod has data that the applied revision of its workload does not write. If a webhook
// has added the volume, no revision has it, so the pod must also be due for replacement.
func (d decision) isLeaving(ctx context.Context, w description, pod *v1.Pod, data []poddata.Location) (bool, error) {
	if w.object == nil || w.pruned {
		return false, nil // see isRemoved
	}
	if writes, err := d.stillWrites(ctx, w, d.Directories, data); writes || err != nil {
		return false, err
	}
	live := serverOf(w.object)
	if live.replicas == 0 || len(d.Directories.Shared(data, live.written())) > 0 {
		return true, nil
	}
	return d.isOutdated(ctx, w, pod)
}

// awaitReplica is the rule for two pods of one server.
func (d decision) awaitReplica(ctx context.Context, own description, other succession.Writer) (*succession.Wait, error) {
	if other.Pod == nil || d.Static {
		return nil, nil // it is terminating; see awaitRemoval
	}
	theirs := other.Programs()
	programs := slices.DeleteFunc(d.Programs(), func(p poddata.Program) bool {
		return !slices.ContainsFunc(theirs, func(o poddata.Program) bool { return d.Directories.Overlap(p.Data, o.Data) })
	})
	// With one replica, a volume for many writers is only the kind that was at hand, and declares nothing.
	isReplicated, err := d.isReplicated(ctx, own)
	if isReplicated {
		programs, err = d.exclusive(ctx, d.Directories, programs)
	}
	if len(programs) == 0 || other.Terminating || err != nil {
		return nil, err
	}

	data := programs[0].Data
	if hasSameTemplate(d.Pod, other.Pod) {
		switch {
		case !other.Started:
			return nil, nil
		case isReplicated:
			return untilOnlyReplica(data), nil
		default:
			return untilStopped(other, data, "its controller has yet to delete one of the two pods"), nil
		}
	}

	isOutdated, err := d.isOutdated(ctx, own, d.Pod)
	if err != nil {
		return nil, err
	}
	if isOutdated {
		return d.awaitNewerReplica(ctx, own, other, data)
	}
	if !other.Started || (own.surges() && !d.hasStartedTwin()) {
		return nil, nil
	}
	return untilStopped(other, data, "the workload replaces its pods only when you delete them"), d.evict(ctx, own, other.Pod)
}

// isReplicated reports whether a server has several replicas, or an autoscaler.
func (d decision) isReplicated(ctx context.Context, own description) (bool, error) {
	if serverOf(own.object).replicas > 1 {
		return true, nil
	}
	list, err := d.cfg.Client.AutoscalingV2().HorizontalPodAutoscalers(d.Workload.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return false, fmt.Errorf("list autoscalers: %w", err)
	}
	return slices.ContainsFunc(list.Items, func(a autoscalingv2.HorizontalPodAutoscaler) bool {
		return a.Spec.MaxReplicas > 1 && workloads.TargetOf(&a) == health.Object(d.Workload)
	}), nil
}

// awaitNewerReplica is for an outdated pod. It leaves the data to a present pod, even if that has yet to start.
func (d decision) awaitNewerReplica(ctx context.Context, own description, other succession.Writer, data poddata.Location) (*succession.Wait, error) {
	if !other.Started {
		if isOutdated, err := d.isOutdated(ctx, own, other.Pod); isOutdated || err != nil || own.isManual() {
			return nil, err
		}
	}
	if serverOf(own.object).replicas > 1 {
		return untilOnlyReplica(data), nil
	}
	return untilReplaced(data), nil
}

// hasStartedTwin reports whether a pod of the same workload and version has started.
func (d decision) hasStartedTwin() bool {
	return slices.ContainsFunc(d.Others, func(other succession.Writer) bool {
		return other.Workload == d.Workload && other.Started && !other.Terminating && hasSameTemplate(d.Pod, other.Pod)
	})
}

// exclusive returns the programs whose data the replicas of one workload may not share. A volume on a server, and a
// claim for several nodes, have no other purpose than to be shared.
func (q query) exclusive(ctx context.Context, dirs poddata.Directories, programs []poddata.Program) ([]poddata.Program, error) {
	var exclusive []poddata.Program
	for _, p := range programs {
		var claim *v1.PersistentVolumeClaim
		if name, _, isClaim := p.Data.Claim(); isClaim {
			found, err := q.get(ctx, workload.Key{Kind: kindClaim, Namespace: name.Namespace, Name: name.Name})
			if err != nil {
				return nil, err
			}
			claim, _ = found.(*v1.PersistentVolumeClaim)
		}
		if !isForReplicas(dirs.Resolve(p.Data), claim) {
			exclusive = append(exclusive, p)
		}
	}
	return exclusive, nil
}

// isForReplicas reports whether some data is declared as shared by the replicas of a workload. claim may be nil.
func isForReplicas(resolved poddata.Location, claim *v1.PersistentVolumeClaim) bool {
	return resolved.IsRemote() || (claim != nil && slices.Contains(claim.Spec.AccessModes, v1.ReadWriteMany))
}

// evict deletes a pod of an application if it is outdated. Its controller may be waiting for the pod that waits for it.
func (d decision) evict(ctx context.Context, w description, pod *v1.Pod) error {
	if isOutdated, err := d.isOutdated(ctx, w, pod); !isOutdated || !w.ofApplication || w.isManual() {
		return err
	}
	options := metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &pod.UID}}
	switch err := d.cfg.Client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, options); {
	case apierrors.IsNotFound(err), apierrors.IsConflict(err):
	case err != nil:
		d.cfg.Log.Warn("cannot delete an outdated pod", "pod", pod.Namespace+"/"+pod.Name, "err", err)
	default:
		d.cfg.Log.Info("deleted an outdated pod, because a newer pod needs its data", "pod", pod.Namespace+"/"+pod.Name)
	}
	return nil
}

// awaitPlace makes a server wait for a workload that has a place on its data, and wants to run the same program there.
func (d decision) awaitPlace(ctx context.Context) (*succession.Wait, error) {
	programs := slices.DeleteFunc(d.Programs(), func(p poddata.Program) bool {
		return len(d.state.unplaced(d.Workload, []poddata.Location{p.Data})) == 0
	})
	for _, p := range d.state.places() {
		isInTheWay := func(own poddata.Program) bool { return d.Directories.Overlap(own.Data, p.Data) }
		if p.Workload == d.Workload || !slices.ContainsFunc(programs, isInTheWay) {
			continue
		}
		own, applies, err := d.own(ctx)
		if !applies {
			return nil, err
		}
		holder, err := d.workload(ctx, p.Workload)
		if err != nil {
			return nil, err
		}
		theirs := slices.DeleteFunc(holder.desired().programs(), func(o poddata.Program) bool { return o.Data != p.Data })
		switch same := d.Directories.Duplicates(programs, theirs); {
		case len(same) == 0 || holder.shares:
		case d.Static || slices.Contains(own.desired().written(), same[0].Data):
			return d.untilOtherWorkloadYields(p.Workload, same[0]), nil
		default:
			return untilReplaced(same[0].Data), nil
		}
	}
	return nil, nil
}

// yield gives up the places from which the pod's workload would run the same programs as another workload, if that
// has a place. The workload may have had them for another program.
func (d decision) yield(first workload.Key, same []poddata.Program) {
	places := d.state.places()
	var given []place
	for _, program := range same {
		isHeld := func(p place) bool { return p.Workload == first && d.Directories.Overlap(p.Data, program.Data) }
		if slices.ContainsFunc(places, isHeld) {
			given = append(given, place{d.Workload, program.Data})
		}
	}
	d.state.update(given, d.Workload, nil)
}

// awaitFirstReplica leaves data that the replicas of a StatefulSet have in common to the first replica, even while that
// has no pod. Clients use its name, and no later replica is updated unless the first is ready.
func (d decision) awaitFirstReplica(ctx context.Context) (*succession.Wait, error) {
	if d.Workload.Kind != kindStatefulSet || cmp.Or(d.Pod.Labels[appsv1.PodIndexLabel], "0") == "0" {
		return nil, nil
	}
	own, applies, err := d.own(ctx)
	set, exists := own.object.(*appsv1.StatefulSet)
	if !applies || !exists || d.Name == poddata.ReplicaName(set, 0) {
		return nil, err
	}

	first := poddata.Programs(set.Namespace, poddata.ReplicaSpec(set, 0))
	same, err := d.exclusive(ctx, d.Directories, d.Directories.Duplicates(d.Programs(), first))
	if len(same) == 0 {
		return nil, err
	}
	return untilOnlyReplica(same[0].Data), nil
}
