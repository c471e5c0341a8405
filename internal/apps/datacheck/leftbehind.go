package datacheck

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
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
	// Quiet is set if the entry needs no warning, because Data has no file.
	Quiet bool `json:"quiet,omitempty"`
	// Unchecked is set if the workload had no replicas after the edit. The move is checked when it gets one.
	Unchecked bool `json:"unchecked,omitempty"`
	// Moved marks the entries with which releases up to 0.12.0 recorded a copy. They are dropped when a record is loaded.
	Moved bool `json:"moved,omitempty"`
}

// LeftBehindRemedy is the remedy of the warning for a [LeftBehind].
const LeftBehindRemedy = "if that is a mistake, undo the edit; otherwise nothing is needed, and this warning ends once the edit has worked for a day"

func (l LeftBehind) String() string {
	what := string(l.Data)
	if l.Key != "" {
		what = fmt.Sprintf("the key %q of %s", l.Key, l.Object)
	}
	return fmt.Sprintf("%s no longer has %s at %s", l.Workload, what, l.Path)
}

// HasExpired reports whether the edit was evidently meant: the application is good a day later, or a week has passed.
// objects are those of the application. A workload without replicas has yet to show that it works.
func (l LeftBehind) HasExpired(now time.Time, isGood bool, objects []manifest.Document) bool {
	const day, week = 24 * time.Hour, 7 * 24 * time.Hour
	d, _ := rollout.Find(objects, l.Workload)
	age := now.Sub(l.Since).Abs() // an entry that was made while the clock was years ahead must not last for years
	if l.Unchecked && isScaledToZero(d) {
		return false
	}
	return age >= week || (age >= day && isGood && !isScaledToZero(d))
}

// leftBehind returns [History.LeftBehind] after an edit.
func (s *volumeView) leftBehind(ctx context.Context, e change, findings []finding) []LeftBehind {
	earlier := slices.Clone(e.LeftBehind)
	added := e.removedKeys()
	for _, f := range findings {
		l := LeftBehind{Workload: f.from.id.workload, Path: f.path, Data: f.data(), Since: time.Now(), Quiet: f.old == emptyDir, Unchecked: isScaledToZero(f.to.doc)}
		isSame := func(other LeftBehind) bool { return other.String() == l.String() }
		earlier = slices.DeleteFunc(earlier, isSame) // The move began while the workload had no replicas.

		// A removed container, such as a worker, leaves nothing behind if another has the data.
		isInUse := len(f.successors) == 0 && isMounted(e.After, l.Data)
		isLeft := (f.outcome == warned || f.outcome == held) && f.isWritten() && f.old != absent && !f.inImage
		if isLeft && !isInUse && !slices.ContainsFunc(added, isSame) {
			added = append(added, l)
		}
	}

	hasReturned := func(l LeftBehind) bool {
		hasIt := func(c container) bool {
			return s.isSame(ctx, c.dataAt(l.Path), l.Data) || slices.ContainsFunc(c.mounts, func(m poddata.Mount) bool { return m.Location == l.Data })
		}
		return len(filter(containersOf(e.After...), hasIt)) > len(filter(containersOf(e.Before...), hasIt))
	}
	var left []LeftBehind
	for i, l := range slices.Concat(earlier, added) {
		isOver := (l.Key != "" && !e.lacksKey(l)) || (l.Key == "" && i < len(earlier) && hasReturned(l))
		if !isOver {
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

// Review returns the entries whose claim or directory still exists. It updates [LeftBehind.Quiet],
// because a program may write its first file when it stops. Review may wait for a dead mount.
func (c *Checker) Review(ctx context.Context, left []LeftBehind) (remaining []LeftBehind, _ error) {
	volumes, err := c.readVolumes(ctx, nil)
	if err != nil {
		return nil, err
	}
	for _, l := range left {
		found := volumes.inspect(ctx, l.Data)
		isPerPod := strings.Contains(string(l.Data), "$(") // no directory has the name of a subPathExpr
		if l.Data == "" || (volumes.isBound(l.Data) && (isPerPod || found != absent)) {
			l.Quiet = found == emptyDir
			remaining = append(remaining, l)
		}
	}
	return remaining, nil
}
