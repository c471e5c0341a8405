package rollout

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// Findings are the result of the checks before an edit. The edit may be applied if it is not
// blocked, once its images have been pulled.
type Findings struct {
	// Rejected are the documents that the API server would reject.
	Rejected []applier.Rejection
	// Missing are the keys and objects that pods would lack.
	Missing []Missing
	// Images are the images that the edit introduces to running workloads.
	Images []Image
	// Prerequisites are changed documents that must be applied before the checks can pass: the
	// credentials of a registry, and the custom resources that may produce what is missing.
	Prerequisites []manifest.Key
	// Ran are the workloads that have run, which the checks protect.
	Ran []health.Object
}

// Missing is an object, or a key of a ConfigMap or Secret, that a pod needs and would lack.
type Missing struct {
	Problem manifest.Problem
	// External is set if the object is not in the group, so that something else may yet create it.
	External bool

	need need
}

// IsProvidedBy reports whether one of the documents has what is missing.
func (m Missing) IsProvidedBy(docs []manifest.Document) bool {
	var absent Data
	provided := absent.after(Edit{After: docs}, m.need.object)
	return provided.lacks(m.need) == ""
}

// Blocked reports whether the edit must not be applied.
func (f Findings) Blocked() bool { return len(f.Rejected) > 0 || len(f.Missing) > 0 }

// Problems returns why the edit is blocked.
func (f Findings) Problems() []manifest.Problem {
	var problems []manifest.Problem
	for _, r := range f.Rejected {
		problems = append(problems, r.Problems...)
	}
	for _, m := range f.Missing {
		problems = append(problems, m.Problem)
	}
	return problems
}

// Preflight checks an edit, and changes nothing. ran is [Findings.Ran] from an earlier check of the same
// group. With it, a workload stays protected even if a reboot has removed the evidence that it ran.
//
// The checks protect running workloads. If no workload of a group has ever started, every edit passes.
func (c *Cluster) Preflight(ctx context.Context, e Edit, ran []health.Object) (Findings, error) {
	if SkipsPreflight(e.After) {
		return Findings{}, nil
	}
	return c.check(ctx, e, ran)
}

// check is Preflight, whatever the annotations say.
func (c *Cluster) check(ctx context.Context, e Edit, ran []health.Object) (Findings, error) {
	effects := e.effects()
	own := workloadsOf(e.Before)
	docs := slices.Concat(e.Before, concernedBy(e))
	s, err := c.snapshot(ctx, workloadsOf(docs))
	if err != nil {
		return Findings{}, err
	}

	var f Findings
	for object, w := range s.workloads {
		if w.hasRun() || slices.Contains(ran, object) {
			f.Ran = append(f.Ran, object)
		}
	}
	slices.SortFunc(f.Ran, func(a, b health.Object) int { return cmp.Compare(a.String(), b.String()) })
	hasRun := func(object health.Object) bool { return slices.Contains(f.Ran, object) }

	// The dry run is skipped if the group has workloads and none has run, because there is nothing to protect.
	if len(own) == 0 || slices.ContainsFunc(own, hasRun) {
		rejected, err := c.DryRun(ctx, e.Changed())
		if err != nil {
			return Findings{}, err
		}
		f.Rejected = slices.DeleteFunc(rejected, e.mayResolve)
	}

	for _, effect := range effects {
		d := effect.doc
		hasRunningPods := hasRun(effect.live) && !IsJob(d.Key)
		isProtected := IsStaticPod(d.Key) || hasRunningPods
		if !isProtected {
			continue
		}
		if err := c.checkNeeds(ctx, e, effect, &f); err != nil {
			return Findings{}, err
		}
		if w := s.workloads[effect.live]; w != nil && effect.changesTemplate {
			if err := c.addImages(ctx, e, d, w, &f); err != nil {
				return Findings{}, err
			}
		}
	}
	return f, nil
}

// mayResolve reports whether a document may be rejected only because a dry run applies none of the
// edit's other documents.
func (e Edit) mayResolve(r applier.Rejection) bool {
	if r.Immutable {
		return false
	}
	others := e.Removed()
	for _, c := range e.Changed() {
		others = append(others, c.New)
	}

	return slices.ContainsFunc(others, func(d manifest.Document) bool {
		if d.Key == r.Key {
			return false
		}
		switch d.Key.Kind {
		case "CustomResourceDefinition":
			return strings.HasSuffix(d.Key.Name, "."+r.Key.Group)
		case "StorageClass":
			return r.Key.Kind == kindClaim
		case "Service": // it may give up a port
			return r.Key.Kind == "Service" && strings.Contains(r.Problems[0].Message, "already allocated")
		case "ResourceQuota", "LimitRange":
			return true
		default:
			return d.Key.Group == "admissionregistration.k8s.io"
		}
	})
}

// checkNeeds adds what the pods of one document would lack after the edit.
func (c *Cluster) checkNeeds(ctx context.Context, e Edit, effect effect, f *Findings) error {
	contents := map[manifest.Key]Data{} // what has been read from the API
	for _, n := range needsOf(effect.doc) {
		live, isRead := contents[n.object]
		if !isRead {
			var err error
			live, err = c.Data(ctx, n.object)
			if err != nil {
				return err
			}
			contents[n.object] = live
		}
		cause := live.after(e, n.object).lacks(n)
		// What running pods already lack matters only if the edit replaces them.
		isUnchanged := !effect.changesTemplate && live.lacks(n) != ""
		if cause == "" || isUnchanged {
			continue
		}
		f.addMissing(e, effect.doc, n, cause)
		f.addPrerequisites(e.producersOf(n.object)...)
	}
	return nil
}

// addMissing records an unmet need. user is the document whose pods have the need.
func (f *Findings) addMissing(e Edit, user manifest.Document, n need, cause string) {
	_, wasDefined := Find(e.Before, n.object)
	definition, isDefined := Find(e.After, n.object)
	_, isOwnUser := Find(e.After, user.Key)
	m := Missing{External: !wasDefined && !isDefined, need: n}
	switch {
	case m.External:
		hint := fmt.Sprintf(`correct the reference, or create the object; if the edit itself creates it, add the annotation %s: "false"`, PreflightAnnotation)
		m.Problem = user.Problem(manifest.ReasonNotApplied, n.field, cause, hint)
	case isDefined && !isOwnUser:
		message := fmt.Sprintf("it has no key %q, which %s needs", n.key, user.Key)
		m.Problem = definition.Problem(manifest.ReasonNotApplied, "data", message, "add the key, or correct the reference")
	default:
		m.Problem = user.Problem(manifest.ReasonNotApplied, n.field, "after the edit, "+cause, "restore it, or correct the reference")
	}

	isKnown := func(other Missing) bool {
		return other.Problem.Object == m.Problem.Object && other.Problem.Message == m.Problem.Message
	}
	if !slices.ContainsFunc(f.Missing, isKnown) {
		f.Missing = append(f.Missing, m)
	}
}

func (f *Findings) addPrerequisites(keys ...manifest.Key) {
	for _, key := range keys {
		if !slices.Contains(f.Prerequisites, key) {
			f.Prerequisites = append(f.Prerequisites, key)
		}
	}
}

// producersOf returns the changed custom resources that name an object, as a Certificate names its Secret.
func (e Edit) producersOf(object manifest.Key) []manifest.Key {
	quotedName := []byte(strconv.Quote(object.Name))
	var keys []manifest.Key
	for _, c := range e.Changed() {
		if isCustom(c.New) && bytes.Contains(c.New.Written, quotedName) {
			keys = append(keys, c.New.Key)
		}
	}
	return keys
}
