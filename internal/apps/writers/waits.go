package writers

import (
	"cmp"
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

const (
	danger = "two instances of a program on the same files can destroy a database"

	hintReplicas     = "use one replica; or, " + poddata.SharingRemedy
	hintManualUpdate = "the workload replaces its pods only when you delete them"
	hintSurplusPod   = "its controller has yet to delete one of the two pods"
)

// waitForStop returns the wait for a pod that is expected to stop. hint says why that pod may not have been deleted yet.
func waitForStop(old podFacts, data poddata.Location, hint shellword.Remedy) *succession.Wait {
	if old.Terminating {
		hint = "the old pod is killed at the end of its grace period; if it outlasts that, check its disk"
	}
	return &succession.Wait{
		Message: fmt.Sprintf("waiting until pod %s/%s has stopped, because it can still write %s", old.Workload.Namespace, old.Name, data),
		Hint:    hint,
	}
}

func waitForRemoval(old podFacts, data poddata.Location) *succession.Wait {
	return waitForStop(old, data, shellword.Remedyf("%s has yet to be removed; correct any problem of its manifest or chart", old.Workload))
}

func waitForHandover(old podFacts, data poddata.Location) *succession.Wait {
	return waitForStop(old, data, shellword.Remedyf("%s no longer uses that data, but has yet to replace its pod; check its rollout", old.Workload))
}

func waitAsOutdated(data poddata.Location) *succession.Wait {
	return &succession.Wait{
		Message: fmt.Sprintf("an outdated pod does not start, because a newer pod has %s", data),
		Hint:    "the pod is removed when its workload's new pod is ready",
	}
}

// waitAsExtraReplica returns a warning, because the workload serves with its other replica.
func waitAsExtraReplica(data poddata.Location) *succession.Wait {
	return &succession.Wait{
		Lasting: true, Severity: health.Warning,
		Message: fmt.Sprintf("only one replica runs, because all would write %s, and %s", data, danger),
		Hint:    hintReplicas,
	}
}

// waitAsCopy returns an error, because the wait leaves a workload without a pod.
func waitAsCopy(duplicate, original workload.Key, data poddata.Location) *succession.Wait {
	c := Conflict{Workload: duplicate, Other: original, Data: data}
	return &succession.Wait{Lasting: true, Severity: health.Error, Message: "a pod waits, because " + c.Cause(), Hint: c.Remedy()}
}

// waitForUnmanagedCopy is waitAsCopy for another workload that was created through the API. Its remedy assumes that
// the other workload is the mistake.
func waitForUnmanagedCopy(other workload.Key, data poddata.Location) *succession.Wait {
	wait := waitAsCopy(workload.Key{}, other, data)
	wait.Hint = shellword.Remedyf("delete %s, which is in no file, or give one of the two a volume of its own; or, ", other) + poddata.SharingRemedy
	return wait
}

// compareWaits orders lasting waits first, and errors before warnings. A lasting wait says more, and must not seem to
// end whenever the other workload restarts. The order of equal kinds is arbitrary but stable, because each change of
// the message changes the pod's status.
func compareWaits(a, b *succession.Wait) int {
	rank := func(w *succession.Wait) int {
		switch {
		case !w.Lasting:
			return 2
		case w.Severity == health.Warning:
			return 1
		default:
			return 0
		}
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Message, b.Message))
}
