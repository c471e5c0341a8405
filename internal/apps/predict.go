package apps

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/grouping"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/preflight"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
)

// A Prediction says why the node would hold the change of one application, or why that would not take effect in full.
type Prediction struct {
	Problems []manifest.Problem
	// Blocked are the objects that would be left as they are.
	Blocked []manifest.Key
	// Warnings are about objects that would be applied, but would not work.
	Warnings []manifest.Problem
	// RenameOf is the application of which the node would guess that Objects are its next revision.
	RenameOf string
	Objects  []manifest.Key
}

// SavedRecords returns the records that a Controller has saved in its [Config.StateDir], by application.
func SavedRecords(stateDir string, parser *manifest.Parser) (map[string]*revision.Record, error) {
	records, err := (&revision.Store{Path: filepath.Join(stateDir, storeFile)}).Load(parser)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return records, err
}

// Unpredicted names what the node checks, and [Predict] does not.
func Unpredicted() []string {
	return append([]string{"pulls", "the objects of charts"}, preflight.NoAgent{}.Omitted()...)
}

// Predict runs the checks that the node would run if desired replaced applied, except for [Unpredicted]. It changes
// nothing. others are applied documents that stay as they are. All files must have the node's names, which decide
// the applications together with roots; see [manifestdir.Set].
func Predict(ctx context.Context, cfg preflight.Config, records map[string]*revision.Record, applied, desired, others []manifest.Document, roots ...string) ([]Prediction, error) {
	checks := preflight.New(cfg, preflight.NoAgent{})
	all := slices.Concat(desired, others)
	in := newInput(manifestdir.Set{Documents: all, Roots: roots}, true)
	whole := rollout.Edit{Before: applied, After: desired}
	waits := []preflight.PortWait{{Released: checks.ReleasedPorts(whole)}}

	var predictions []Prediction
	var admitted []manifest.Document
	for _, record := range records {
		if len(record.KeptPlaces) > 0 {
			admitted = append(admitted, record.Active.Documents...)
		}
	}
	continued := matchRecords(records, in)
	for _, app := range in.applications {
		past := cmp.Or(continued[app.Name], newApplication(app.Name, &revision.Record{}))
		isRename := past.Rename != nil && past.Rename.Revision == 0
		charts, after := helmchart.Split(app.Documents)
		edit := rollout.Edit{After: after, Opaque: len(charts) > 0, Expected: desired}
		edit.Others = rollout.Edit{Before: all, After: after}.Removed()
		for _, d := range slices.Concat(applied, others) {
			_, wasOwn := rollout.Find(past.documents(), d.Key)
			isOwn := in.ownerOf(d) == app.Name || (isRename && wasOwn)
			if isOwn && !rollout.IsStaticPod(d.Key) && !helmchart.IsDocument(d) {
				edit.Before = append(edit.Before, d)
			}
		}
		if len(edit.Changed())+len(edit.Added())+len(edit.Removed()) == 0 {
			continue
		}
		if isRename {
			predictions = append(predictions, Prediction{RenameOf: past.Rename.From, Objects: keysOf(app.Documents)})
		}
		if rollout.SkipsPreflight(app.Documents) {
			continue
		}

		r := preflight.Request{Edit: edit, Sources: app.Documents, First: len(edit.Before) == 0, Preview: true, PortWaits: waits, Admitted: admitted, Whole: whole}
		r.History = past.DataHistory(app.Name)
		r.History.WithoutData = past.HasNewValue(rollout.WithoutDataAnnotation, app.Documents)
		r.Restores = wasGood(app, past.Record)
		r.Works = past.Works()
		if r.First {
			rejected, err := withoutNamespace(ctx, checks.Cluster, after, all)
			if err != nil {
				return nil, fmt.Errorf("check %s: %w", app.Name, err)
			}
			predictions = append(predictions, rejected...)
		}
		found, err := checks.Check(ctx, r)
		if err != nil {
			return nil, fmt.Errorf("check %s: %w", app.Name, err)
		}

		prediction := Prediction{Problems: found.Problems(), Warnings: found.Warnings}
		if len(prediction.Problems) > 0 {
			prediction.Blocked = keysOf(slices.Concat(edit.Before, app.Documents))
		} else {
			admitted = append(admitted, preflight.Growing(edit)...)
		}
		predictions = append(predictions, prediction)
	}
	return predictions, nil
}

// matchRecords is [match] for saved records, which it leaves unchanged.
func matchRecords(records map[string]*revision.Record, in *input) map[string]*application {
	apps := map[string]*application{}
	for name, record := range records {
		if record.RemovedAt.IsZero() {
			apps[name] = newApplication(name, new(*record))
		}
	}
	return match(apps, in)
}

func keysOf(docs []manifest.Document) []manifest.Key {
	keys := make([]manifest.Key, len(docs))
	for i, d := range docs {
		keys[i] = d.Key
	}
	return keys
}

// wasGood is [revision.Record.WasGood] without the digests of charts, which need the node's Secrets.
func wasGood(app grouping.Application, record *revision.Record) bool {
	return slices.ContainsFunc(record.History, func(r *revision.Revision) bool {
		return record.WasGood(&revision.Revision{Documents: app.Documents, Charts: r.Charts})
	})
}

// withoutNamespace predicts a problem for each namespace of docs that neither exists nor would be created by all.
func withoutNamespace(ctx context.Context, cluster *rollout.Cluster, docs, all []manifest.Document) ([]Prediction, error) {
	var predictions []Prediction
	seen := sets.New(metav1.NamespaceNone)
	for _, d := range docs {
		name := d.Key.Namespace
		mayCreate := func(other manifest.Document) bool {
			isNamespace := other.Key == manifest.Key{Kind: "Namespace", Name: name}
			return isNamespace || (helmchart.IsDocument(other) && bytes.Contains(other.Written, []byte(name)))
		}
		if seen.Has(name) {
			continue
		}
		seen.Insert(name)

		_, err := cluster.Client.CoreV1().Namespaces().Get(ctx, name, metav1.GetOptions{})
		if err == nil || slices.ContainsFunc(all, mayCreate) {
			continue
		}
		if !apierrors.IsNotFound(err) {
			return nil, err
		}
		problem := d.Problem(manifest.ReasonNotApplied, "metadata.namespace", fmt.Sprintf("namespace %q does not exist", name), "add a Namespace document of that name")
		predictions = append(predictions, Prediction{Problems: []manifest.Problem{problem}})
	}
	return predictions, nil
}
