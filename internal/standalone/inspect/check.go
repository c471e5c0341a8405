// Package inspect builds read-only reports about a standalone node: manifest
// checks and differences, host checks, the state of pod sources, and the status
// of a stopped node. None of them needs the node to be running.
package inspect

import (
	"cmp"
	"context"
	"maps"
	"slices"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/grouping"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/kustomize"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/localapi/podgates"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect/pitfalls"
)

// CheckConfig selects the manifests to check.
type CheckConfig struct {
	// NodeName is the node that the manifests are meant for. It defaults to the host name.
	NodeName string
	// Paths are files, and directories to read like a manifest directory.
	Paths []string
	// Stdin is the content of one more file, unless it is nil.
	Stdin []byte
	// ManifestDir and ManifestState are the manifest directory of this host's node and its state file, if there is
	// a node. They affect only how the files form applications.
	ManifestDir, ManifestState string
	// Whole makes each directory stand for a whole manifest directory, and never for one application.
	Whole bool

	// CRDs are definitions besides those in the manifests.
	CRDs []apiextensionsv1.CustomResourceDefinition
	// SkipUnknownKinds accepts the custom resources that have no definition.
	SkipUnknownKinds bool
}

// Check validates manifests and configuration files as a node would, without needing one. It returns
// an error only if a path cannot be read, or ctx is done.
func Check(ctx context.Context, cfg CheckConfig) (control.Check, error) {
	var manifests, configurations []string
	for _, path := range cfg.Paths {
		if isConfiguration(path) {
			configurations = append(configurations, path)
		} else {
			manifests = append(manifests, path)
		}
	}
	cfg.Paths = manifests
	result, err := checkManifests(ctx, cfg)
	if err != nil {
		return control.Check{}, err
	}
	for _, path := range configurations {
		problems, warnings := checkConfiguration(ctx, path)
		result.Warnings = append(result.Warnings, warnings...)
		result.Files++
		if len(problems) == 0 {
			result.Documents++
		}
		result.Problems = append(result.Problems, problems...)
	}
	return result, nil
}

func checkManifests(ctx context.Context, cfg CheckConfig) (control.Check, error) {
	complete, err := nodeconfig.Config{NodeName: cfg.NodeName}.Complete()
	if err != nil {
		return control.Check{}, err
	}
	if err := podgates.Set(); err != nil {
		return control.Check{}, err
	}
	parser := apikinds.NewParser()
	set, files, err := manifestdir.Read(manifestdir.ReadConfig{
		Paths:     cfg.Paths,
		Stdin:     cfg.Stdin,
		Recursive: true,
		Parser:    parser,
		Check:     DocumentCheck(kubelet.NewCheck(complete.NodeName)),
		Kustomize: kustomize.Build,
	})
	if err != nil {
		return control.Check{}, err
	}
	invalid, skipped := checkApplicable(set.Documents, cfg.CRDs, cfg.SkipUnknownKinds)
	unrenderable, chartWarnings, err := helmchart.RenderOffline(ctx, set.Documents, parser)
	if err != nil {
		return control.Check{}, err
	}
	maps.Copy(invalid, unrenderable)
	active, _ := manifestdir.Saved(cfg.ManifestState, parser) // Only root can read the state, if there is any.
	paths := cfg.Paths
	if cfg.Whole {
		paths = nil
	}
	apps, nameWarnings := groupAsNode(set, paths, layout{manifestDir: cfg.ManifestDir, active: active})
	return control.Check{
		Documents: len(set.Documents) - len(invalid) - skipped,
		Skipped:   skipped,
		Files:     files,
		Problems:  ManifestProblems(mergeProblems(set.Problems, invalid)),
		Warnings:  slices.Concat(chartWarnings, pitfalls.Ineffective(set.Documents), pitfalls.Find(set.Documents), nameWarnings),
		Ignored:   ignoredFiles(set.Ignored),

		Applications: describeGroups(apps),
	}, nil
}

// DocumentCheck returns the function that checks each document in the manifest directory. kubeletCheck is
// the kubelet's check, to which DocumentCheck adds the checks of annotations and charts.
func DocumentCheck(kubeletCheck func(manifest.Document) []manifest.Problem) func(manifest.Document) []manifest.Problem {
	return func(d manifest.Document) []manifest.Problem {
		return slices.Concat(kubeletCheck(d), applier.CheckAnnotations(d), rollout.CheckAnnotations(d), helmchart.Check(d), grouping.CheckAnnotation(d))
	}
}

// checkApplicable returns the problems of valid documents that a node finds only when it applies
// them. With skipUnknown, a custom resource without a definition counts as skipped instead of invalid.
func checkApplicable(docs []manifest.Document, crds []apiextensionsv1.CustomResourceDefinition, skipUnknown bool) (invalid map[manifest.Key][]manifest.Problem, skipped int) {
	charts, docs := helmchart.Split(docs)
	invalid = apikinds.CheckCustomResources(docs, crds...)
	for _, p := range helmchart.CheckSet(charts) {
		key := manifest.Key{Group: helmchart.Group, Kind: p.Object.Kind, Namespace: p.Object.Namespace, Name: p.Object.Name}
		invalid[key] = append(invalid[key], p)
	}
	for _, d := range docs {
		isUnknownKind := invalid[d.Key] != nil && invalid[d.Key][0].Reason == manifest.ReasonUnsupported
		if skipUnknown && isUnknownKind {
			delete(invalid, d.Key)
			skipped++
		}
		if problems := applier.CheckListKeys(d); problems != nil {
			invalid[d.Key] = problems
		}
	}
	return invalid, skipped
}

// mergeProblems returns all problems, ordered by file and line.
func mergeProblems(problems []manifest.Problem, more map[manifest.Key][]manifest.Problem) []manifest.Problem {
	byName := func(a, b manifest.Key) int { return cmp.Compare(a.String(), b.String()) }
	for _, key := range slices.SortedFunc(maps.Keys(more), byName) {
		problems = append(problems, more[key]...)
	}
	slices.SortStableFunc(problems, func(a, b manifest.Problem) int {
		return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line))
	})
	return problems
}
