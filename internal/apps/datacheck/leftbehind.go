package datacheck

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// LeftBehind is what a workload had at a path until an edit.
type LeftBehind struct {
	Workload manifest.Key `json:"workload"`
	Path     string       `json:"path"`
	// Data is empty for a Key of a ConfigMap or Secret, the Object, that the workload still mounts by subPath.
	Data   poddata.Location `json:"data,omitempty"`
	Object manifest.Key     `json:"object,omitzero"`
	Key    string           `json:"key,omitempty"`
	Since  time.Time        `json:"since"`
	// Moved is set if Data has been copied or moved to the volume that replaces it, so that a return is a move too.
	Moved bool `json:"moved,omitempty"`
	// Quiet is set if the entry needs no warning: Data was copied during a stop, or has no file.
	Quiet bool `json:"quiet,omitempty"`
	// Visible is set if Data had visible entries at a stop, so that its dotfiles alone are not the data.
	Visible bool `json:"visible,omitempty"`
	// Lacks is a name that Data had at its top, and that its Replacement did not have at the edit. Data may be gone then.
	// The program may create that name again, so its later presence says nothing.
	Lacks       string           `json:"lacks,omitempty"`
	Replacement poddata.Location `json:"replacement,omitempty"`
}

func (l LeftBehind) String() string {
	what := string(l.Data)
	if l.Key != "" {
		what = fmt.Sprintf("the key %q of %s", l.Key, l.Object)
	}
	return fmt.Sprintf("%s no longer has %s at %s", l.Workload, what, l.Path)
}

// Message returns the fact that the entry's warning reports.
func (l LeftBehind) Message() string {
	if l.Lacks == "" {
		return l.String()
	}
	return fmt.Sprintf("%s, and the new %s did not have %q, which the old one had", l, l.Replacement, l.Lacks)
}

// Remedy returns the remedy of the entry's warning. It advises an undo only if the old volume still has the data.
func (l LeftBehind) Remedy(table datastate.Table) shellword.Remedy {
	const end = "this warning ends once the edit has worked for a day"
	switch {
	case l.Lacks != "":
		return "if the files are in a subdirectory or elsewhere, stop the application, and move them into place or correct the edit; " +
			"otherwise nothing is needed, and " + end
	case l.Moved && table[l.Data].WasEmptied():
		return "that directory has only what the pods have written since it was emptied; save that if you need it; " + end
	case l.Moved:
		return "unless you copied it while the application was stopped, the new volume lacks the latest writes; if you did, nothing is needed, and " + end
	default:
		return "if that is a mistake, save what the pods have written since, and undo the edit; otherwise nothing is needed, and " + end
	}
}

// HasExpired reports whether the edit was evidently meant: the application is good a day later, or a week has passed.
// objects are those of the application. A workload without replicas has yet to show that it works.
func (l LeftBehind) HasExpired(now time.Time, isGood bool, objects []manifest.Document) bool {
	const day, week = 24 * time.Hour, 7 * 24 * time.Hour
	d, _ := rollout.Find(objects, l.Workload)
	age := now.Sub(l.Since).Abs() // an entry that was made while the clock was years ahead must not last for years
	return age >= week || (age >= day && isGood && !isScaledToZero(d))
}

// leftBehind returns [History.LeftBehind] after an edit whose moves leave data.
func (e change) leftBehind(moves []move, isSame func(a, b poddata.Location) bool) []LeftBehind {
	all := slices.Concat(e.LeftBehind, e.removedKeys())
	for i, l := range all {
		hasReplacement := func(c container) bool { return c.dataAt(l.Path) == l.Replacement }
		if l.Lacks != "" && !slices.ContainsFunc(containersOf(e.After...), hasReplacement) {
			all[i].Lacks, all[i].Replacement, all[i].Quiet = "", "", true // This edit corrects the earlier one.
		}
	}

	for _, m := range moves {
		l := LeftBehind{Workload: m.from.id.workload, Path: m.path, Data: m.data(), Since: time.Now(), Moved: m.isMoved, Quiet: m.isQuiet}
		l.Visible = e.Table[l.Data].Contents.Visible
		if m.lacks != "" {
			l.Lacks, l.Replacement, l.Quiet = m.lacks, m.to[0].dataAt(m.path), false
		}
		// A removed container, such as a worker, leaves nothing behind if another has the data.
		isInUse := len(m.to) == 0 && isMounted(e.After, l.Data)
		if i := slices.IndexFunc(all, func(other LeftBehind) bool { return other.String() == l.String() }); i >= 0 {
			l.Since = all[i].Since // the move began while the workload had no replicas
			all[i] = l
		} else if !isInUse {
			all = append(all, l)
		}
	}

	hasReturned := func(l LeftBehind) bool {
		hasIt := func(c container) bool { return isSame(c.dataAt(l.Path), l.Data) }
		return len(filter(containersOf(e.After...), hasIt)) > len(filter(containersOf(e.Before...), hasIt))
	}
	var left []LeftBehind
	var returned []poddata.Location
	for i, l := range all {
		switch {
		case l.Key != "" && !e.lacksKey(l):
		case l.Key == "" && i < len(e.LeftBehind) && hasReturned(l):
			returned = append(returned, l.Data)
		case slices.ContainsFunc(returned, func(data poddata.Location) bool { return data.Contains(l.Data) }):
			// Once data is back at its path, it is no news that it has left the paths where it was meanwhile.
		default:
			left = append(left, l)
		}
	}
	return left
}

// removedKeys returns the keys that an edit removes although a container mounts them by subPath. The container
// then gets an empty directory, which some programs do not mind.
func (e change) removedKeys() []LeftBehind {
	return filter(mountedKeys(slices.Concat(e.After, e.Others)), func(l LeftBehind) bool {
		_, remains := rollout.Find(e.After, l.Object)
		return remains && definesKey(e.Before, l) && !definesKey(e.After, l)
	})
}

// lacksKey reports whether a key is mounted and missing after the edit.
func (e change) lacksKey(l LeftBehind) bool {
	isSame := func(other LeftBehind) bool { return other.String() == l.String() }
	return !definesKey(e.After, l) && slices.ContainsFunc(mountedKeys(slices.Concat(e.After, e.Others)), isSame)
}

func definesKey(docs []manifest.Document, l LeftBehind) bool {
	d, _ := rollout.Find(docs, l.Object)
	_, defined := rollout.DataOf(d.Object)[l.Key]
	return defined
}

// mountedKeys returns the keys that containers select by subPath from a whole ConfigMap or Secret.
func mountedKeys(docs []manifest.Document) []LeftBehind {
	var keys []LeftBehind
	for _, d := range docs {
		for _, m := range rollout.MountsOf(d) {
			l := LeftBehind{Workload: d.Key, Path: m.Path, Key: m.SubPath, Since: time.Now()}
			switch v := m.Volume; {
			case m.SubPath == "":
			case v.ConfigMap != nil && len(v.ConfigMap.Items) == 0:
				l.Object = manifest.Key{Kind: "ConfigMap", Namespace: d.Key.Namespace, Name: v.ConfigMap.Name}
			case v.Secret != nil && len(v.Secret.Items) == 0:
				l.Object = manifest.Key{Kind: "Secret", Namespace: d.Key.Namespace, Name: v.Secret.SecretName}
			}
			if l.Object.Name != "" && !slices.ContainsFunc(keys, func(other LeftBehind) bool { return other.String() == l.String() }) {
				keys = append(keys, l)
			}
		}
	}
	return keys
}

// Review returns the entries whose claim or directory still exists, and those with [LeftBehind.Lacks]. It updates
// [LeftBehind.Quiet], because a program may write its first file when it stops. Review may wait for a dead mount.
func (c *Checker) Review(ctx context.Context, left []LeftBehind) (remaining []LeftBehind, _ error) {
	volumes, err := c.readVolumes(ctx, nil)
	if err != nil {
		return nil, err
	}
	for _, l := range left {
		if l.Lacks != "" {
			remaining = append(remaining, l)
			continue
		}
		found := volumes.inspect(ctx, l.Data)
		isPerPod := strings.Contains(string(l.Data), "$(") // no directory has the name of a subPathExpr
		if l.Data == "" || (volumes.isBound(l.Data) && (isPerPod || found != absent)) {
			l.Quiet = (l.Quiet && l.Moved) || found == emptyDir
			remaining = append(remaining, l)
		}
	}
	return remaining, nil
}
