package rollout

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// Findings are the result of the checks before an edit. The edit may be applied if it has no problems,
// once its images have been pulled and it has passed [Cluster.CheckMounts].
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
	if f.Problems, err = c.CheckCopies(ctx, e); err != nil {
		return Findings{}, err
	}
	conflicts, err := c.CheckPorts(ctx, e)
	if err != nil {
		return Findings{}, err
	}
	f.Problems = append(f.Problems, conflicts...)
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

	c.checkHiddenData(ctx, e, s, &f)
	if err := c.checkHostDirs(ctx, e, s, &f); err != nil {
		return Findings{}, err
	}
	if err := c.checkClaims(ctx, e, &f); err != nil {
		return Findings{}, err
	}
	if len(f.Problems) == 0 { // The problem of an empty volume says more.
		err = c.checkSwitches(ctx, e, s, &f)
	}
	return f, err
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
	for _, n := range slices.Concat(needsOf(effect.doc), subPathsOf(effect.doc)) {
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
		case n.isSubPath && (!isDefined || live.lacks(n) != ""):
			// Some programs do without the file, so only the removal of a key is held.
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

const skipChecks = "add the annotation " + PreflightAnnotation + `: "false" for this edit, and remove it afterwards, because it turns all checks off`

// mayProduce reports whether the edit may create an object that it does not define. A custom resource names
// its product, as a Certificate does its Secret, or the product is named after the resource.
func (e Edit) mayProduce(object manifest.Key) bool {
	return e.Opaque || slices.ContainsFunc(e.written(), func(c manifest.Edit) bool {
		names := bytes.Contains(c.New.Written, []byte(strconv.Quote(object.Name)))
		return isCustom(c.New) && (names || strings.HasPrefix(object.Name, c.New.Key.Name+"-"))
	})
}

// checkClaims holds an edit that leaves a claim with data for a claim that does not exist yet, as a rename or
// a move to another namespace does.
func (c *Cluster) checkClaims(ctx context.Context, e Edit, f *Findings) error {
	before, after := ClaimsOf(e.Before), ClaimsOf(e.After)
	if after.IsSuperset(before) || before.IsSuperset(after) {
		return nil
	}
	claims, err := c.Client.CoreV1().PersistentVolumeClaims("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list claims: %w", err)
	}

	var left []manifest.Key
	empty := after.Difference(before)
	for _, claim := range claims.Items {
		key := manifest.Key{Kind: kindClaim, Namespace: claim.Namespace, Name: claim.Name}
		empty.Delete(key)
		if claim.Status.Phase == v1.ClaimBound && before.Has(key) && !after.Has(key) {
			left = append(left, key)
		}
	}
	if len(left) == 0 {
		return nil
	}

	for _, d := range e.After {
		if namesDataSource(d) {
			empty.Delete(d.Key)
		}
	}
	for _, d := range e.After {
		keys := ClaimsOf([]manifest.Document{d}).Intersection(empty).UnsortedList()
		slices.SortFunc(keys, func(a, b manifest.Key) int { return strings.Compare(a.Name, b.Name) })
		for _, key := range keys {
			f.hold(d, "", fmt.Sprintf("it would start on the empty claim %s, while %s", claimNames(key), e.locateData(d, key, left)),
				"give the claim its old name and namespace; or stop the application, create the new claim and its namespace with holdfast kubectl apply, "+
					"copy the data with holdfast volume export OLD | holdfast volume import NEW, and start it; to start empty, "+skipChecks)
		}
	}
	return nil
}

// locateData says which of the claims that the edit leaves has the data for a new claim of d: the claim that
// the workload mounted at the same path, or else the claim of the same name. The owner copies data on the
// strength of this message, so without a single match it only lists the candidates.
func (e Edit) locateData(d manifest.Document, claim manifest.Key, left []manifest.Key) string {
	paths := mountPaths(d, claim)
	sameMount := func(key manifest.Key) bool {
		return slices.ContainsFunc(e.Before, func(old manifest.Document) bool {
			return old.Key.Name == d.Key.Name && mountPaths(old, key).Intersection(paths).Len() > 0
		})
	}
	sameName := func(key manifest.Key) bool { return key.Name == claim.Name }

	for _, matches := range []func(manifest.Key) bool{sameMount, sameName} {
		found := slices.DeleteFunc(slices.Clone(left), func(key manifest.Key) bool { return !matches(key) })
		if len(found) == 1 {
			return "the data is in " + claimNames(found...)
		}
	}
	return "the edit leaves data behind in " + claimNames(left...)
}

// mountPaths returns the paths at which the pods of a document mount a claim that their volumes name.
func mountPaths(d manifest.Document, claim manifest.Key) sets.Set[string] {
	pod, _ := d.Pod()
	if pod == nil || d.Key.Namespace != claim.Namespace {
		return nil
	}

	volumes := sets.New[string]()
	for _, v := range pod.Spec.Volumes {
		if v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == claim.Name && !hasClaimTemplate(d, v.Name) {
			volumes.Insert(v.Name)
		}
	}

	paths := sets.New[string]()
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		for _, m := range c.VolumeMounts {
			if volumes.Has(m.Name) {
				paths.Insert(m.MountPath)
			}
		}
	}
	return paths
}

func claimNames(keys ...manifest.Key) string {
	var names []string
	for _, key := range keys {
		names = append(names, key.Namespace+"/"+key.Name)
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}
