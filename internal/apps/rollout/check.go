package rollout

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// Findings are the result of the checks before an edit. The edit may be applied if it has no problems,
// once its images have been pulled and it has passed the checks of its data and its ports.
type Findings struct {
	// Problems hold the edit until their causes are gone.
	Problems []manifest.Problem
	// Immutable hold it until the owner has deleted their objects.
	Immutable []applier.Rejection
	// Replaced are the objects that must be deleted for the edit: changed Jobs, and removed Services whose
	// node ports it needs.
	Replaced []manifest.Key
	// Images are the images of the workloads whose pods the edit replaces.
	Images []Image
	// Interrupted are the servers of which the edit stops a serving pod before a new pod is ready.
	Interrupted []manifest.Document
}

// All returns Problems, and the problems of Immutable.
func (f Findings) All() []manifest.Problem {
	problems := slices.Clone(f.Problems)
	for _, r := range f.Immutable {
		problems = append(problems, r.Problems...)
	}
	return problems
}

func (f *Findings) hold(d manifest.Document, field, message, remedy string) {
	p := d.Problem(manifest.ReasonNotApplied, field, message, remedy)
	if !slices.ContainsFunc(f.Problems, func(o manifest.Problem) bool { return o.Object == p.Object && o.Message == p.Message }) {
		f.Problems = append(f.Problems, p)
	}
}

// Check checks an edit, and changes nothing.
func (c *Cluster) Check(ctx context.Context, e Edit) (Findings, error) {
	s, err := c.Snapshot(ctx)
	if err != nil {
		return Findings{}, err
	}
	rejections, err := c.DryRun(ctx, e.written())
	if err != nil {
		return Findings{}, err
	}

	var shortage *health.Problem
	if c.Shortage != nil {
		shortage = c.Shortage()
	}

	var f Findings
	for _, r := range rejections {
		f.addRejection(e, r, s)
	}

	for _, effect := range e.effects() {
		if cause, remedy := s.neverFits(effect.doc); effect.replaces && cause != "" {
			f.hold(effect.doc, "", "its new pods could not start: "+cause, remedy)
		}
		if !s.wouldRun(effect.doc) {
			continue
		}
		if err := c.checkNeeds(ctx, e, effect, &f); err != nil {
			return Findings{}, err
		}
		if effect.replaces {
			f.Images = append(f.Images, effect.images()...)
			if cause, remedy := s.lacksRoom(e, effect.doc, shortage); cause != "" {
				f.hold(effect.doc, "", "its new pods could not start now: "+cause, remedy)
			}
		}
	}

	// The problems so far would only be repeated in other words.
	if len(f.Problems) == 0 {
		if err := c.checkReplacements(ctx, e, s, &f); err != nil {
			return Findings{}, err
		}
	}
	c.checkHiddenData(ctx, e, s, &f)
	return f, nil
}

// addRejection adds the result of a dry run, unless the real request may fare better.
func (f *Findings) addRejection(e Edit, r applier.Rejection, s *Snapshot) {
	message := r.Problems[0].Message
	job := s.workloads[ObjectOf(r.Key)]

	switch {
	case r.Immutable && IsJob(r.Key) && job != nil:
		f.Replaced = append(f.Replaced, r.Key)
		if !job.finished && !s.cannotStart(job) {
			d, _ := Find(e.After, r.Key)
			f.hold(d, "", "the Job is replaced once it has finished", "wait, or give the new Job another name")
		}
	case r.Immutable && e.Opaque:
		// Charts have hooks that delete such objects.
	case r.Immutable:
		f.Immutable = append(f.Immutable, r)
	case r.Key.Kind == kindService && strings.Contains(message, "already allocated") && e.freesAddress(r.Key):
		for _, d := range e.Removed() {
			if d.Key.Kind == kindService {
				f.Replaced = append(f.Replaced, d.Key)
			}
		}
	case e.Rendered.Has(r.Key) && !applier.IsTransient(message):
		// Helm merges fields in another way than the dry run.
	case !e.mayResolve(r):
		f.Problems = append(f.Problems, r.Problems...)
	}
}

// freesAddress reports whether the edit changes or removes another Service.
func (e Edit) freesAddress(service manifest.Key) bool {
	return slices.ContainsFunc(e.Before, func(old manifest.Document) bool {
		d, _ := Find(e.After, old.Key)
		return old.Key.Kind == kindService && old.Key != service && !bytes.Equal(d.Written, old.Written)
	})
}

// mayResolve reports whether a document may be rejected only because a dry run applies none of the
// edit's other documents.
func (e Edit) mayResolve(r applier.Rejection) bool {
	problem := r.Problems[0]
	lacksNamespace := strings.Contains(problem.Message, fmt.Sprintf("namespaces %q not found", r.Key.Namespace))
	if e.Opaque && (lacksNamespace || problem.Reason == manifest.ReasonUnsupported) {
		return true
	}
	// The edit may be what repairs the application's own webhook.
	if applier.IsTransient(problem.Message) && len(e.Affected()) > 0 && slices.ContainsFunc(e.Before, isAdmissionRule) {
		return true
	}

	others := e.Removed()
	for _, c := range e.written() {
		others = append(others, c.New)
	}
	return slices.ContainsFunc(others, func(d manifest.Document) bool {
		switch {
		case d.Key == r.Key:
			return false
		case d.Key.Kind == "Namespace":
			return lacksNamespace && d.Key.Name == r.Key.Namespace
		case d.Key.Kind == "CustomResourceDefinition":
			return strings.HasSuffix(d.Key.Name, "."+r.Key.Group)
		case d.Key.Kind == "StorageClass":
			return r.Key.Kind == kindClaim
		default:
			return isAdmissionRule(d)
		}
	})
}

func isAdmissionRule(d manifest.Document) bool {
	return d.Key.Group == "admissionregistration.k8s.io" || d.Key.Kind == "ResourceQuota" || d.Key.Kind == "LimitRange"
}

// checkNeeds adds what the pods of one document would lack after the edit.
func (c *Cluster) checkNeeds(ctx context.Context, e Edit, effect effect, f *Findings) error {
	contents := map[manifest.Key]Data{} // what has been read from the API
	for _, n := range needsOf(effect.doc) {
		live, isRead := contents[n.object]
		if !isRead {
			var err error
			if live, err = c.Data(ctx, n.object); err != nil {
				return err
			}
			contents[n.object] = live
		}

		cause := live.after(Edit{After: e.Expected}, n.object).after(e, n.object).lacks(n)
		old, wasDefined := Find(e.Before, n.object)
		definition, isDefined := Find(e.After, n.object)
		switch {
		case cause == "":
		case !effect.replaces && live.lacks(n) != "":
			// What running pods already lack matters only if the edit replaces them.
		case !isDefined && e.mayProduce(n.object):
		case !isDefined && !wasDefined:
			f.hold(effect.doc, n.field, cause, "correct the reference, or create the object; if the edit itself creates it, "+skipChecks)
		case !effect.foreign:
			f.hold(effect.doc, n.field, "after the edit, "+cause, "put it back, or correct the reference")
		case isDefined:
			f.hold(definition, "data", fmt.Sprintf("it has no key %q, which %s needs", n.key, effect.doc.Key), "add the key, or correct the reference")
		default:
			f.hold(old, "", fmt.Sprintf("the edit removes it, but %s needs it", effect.doc.Key), "put it back, or correct the reference")
		}
	}
	return nil
}

// skipChecks is the remedy for a hold that the owner does not want.
const skipChecks = "add the annotation " + PreflightAnnotation + `: "false" for this edit, and remove it afterwards, because it turns all checks off`

// mayProduce reports whether the edit may create an object that it does not define. A custom resource names
// its product, as a Certificate does its Secret, or the product is named after the resource.
func (e Edit) mayProduce(object manifest.Key) bool {
	return e.Opaque || slices.ContainsFunc(e.written(), func(c manifest.Edit) bool {
		names := bytes.Contains(c.New.Written, []byte(strconv.Quote(object.Name)))
		return isCustom(c.New) && (names || strings.HasPrefix(object.Name, c.New.Key.Name+"-"))
	})
}
