package helmchart

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/chartfiles"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/version"
)

// Without a node, a chart is rendered with the arguments of its installation, but Helm has no API to query. The
// node may therefore install a chart that fails here. So a failure is a problem only if nothing on the node can
// change it, and otherwise a warning.

// RenderOffline renders the charts that the documents contain, and downloads none. It returns the problems of each
// HelmChart that no node could install, and warnings for the charts of which that is unknown. Its only error is
// that of ctx.
func RenderOffline(ctx context.Context, docs []manifest.Document, parser *manifest.Parser) (map[manifest.Key][]manifest.Problem, []health.Problem, error) {
	set := newChartSet(docs)
	var charts []*chart
	for _, release := range slices.SortedFunc(maps.Keys(set.charts), compareNames) {
		if ch := set.charts[release]; ch.spec.ChartContent != "" && !ch.invalid {
			charts = append(charts, ch)
		}
	}

	problems := map[manifest.Key][]manifest.Problem{}
	var warnings []health.Problem
	for i, err := range renderAll(ctx, charts, docs, parser) {
		doc := charts[i].doc
		_, isOfField := errors.AsType[*fieldError](err)
		_, isOfHelm := errors.AsType[*commandError](err)
		uncertain, isUncertain := errors.AsType[*uncertainError](err)
		switch {
		case err == nil:
		case isUncertain:
			warnings = append(warnings, doc.Warning(health.HelmChartNotRendered, "", uncertain.Error(), "the node checks the chart before it applies it"))
		case isOfField, isOfHelm:
			p := problemOf(doc, err)
			if p.Field == "" {
				p.Hint = "fix the chart or its values" // nothing is retried
			}
			problems[doc.Key] = []manifest.Problem{p}
		default:
			warnings = append(warnings, doc.Warning(health.HelmChartNotRendered, "", "the chart is not rendered: "+err.Error(), ""))
		}
	}
	return problems, warnings, ctx.Err()
}

// renderAll returns the error of each chart.
func renderAll(ctx context.Context, charts []*chart, docs []manifest.Document, parser *manifest.Parser) []error {
	if len(charts) == 0 {
		return nil
	}
	dir, err := os.MkdirTemp("", "holdfast-check-")
	if err != nil {
		return slices.Repeat([]error{err}, len(charts))
	}
	defer filetree.Remove(dir) //nolint:errcheck // the results are valid anyway

	helm, err := runtimehost.FindProgram("helm", dir)
	if err != nil {
		return slices.Repeat([]error{fmt.Errorf("the bundled Helm is missing; %s", runtimehost.RuntimeRemedy())}, len(charts))
	}

	errs := make([]error, len(charts))
	var group errgroup.Group
	group.SetLimit(maxRunning)
	for i, ch := range charts {
		group.Go(func() error {
			w := workspace{program: helm}
			if w.dir, errs[i] = os.MkdirTemp(dir, ""); errs[i] == nil {
				errs[i] = renderOffline(ctx, w, *ch, docs, parser)
			}
			return nil
		})
	}
	_ = group.Wait() // errs has the errors
	return errs
}

// renderOffline renders one chart, without the values of the Secrets that only the node can read.
func renderOffline(ctx context.Context, w workspace, ch chart, docs []manifest.Document, parser *manifest.Parser) error {
	secrets, unknownSecret := ch.keepReadableSecrets(docs)
	values, err := ch.loadValues(func(name string) (*corev1.Secret, error) { return secrets[name], nil })
	if err != nil {
		return err
	}

	// The operation has no Controller. It needs none for a chart that is in its document, and a guard that has seen no request.
	o := &operation{workspace: w, step: stepInstall, release: ch.release(), chart: &ch, values: values, guard: &guard{}}
	o.masker = o.newMasker()
	args, err := o.deployArgs(ctx, originCreated, string(o.step), "--dry-run=client", "--namespace="+o.release.Namespace)
	if err != nil {
		return err
	}
	c, err := o.revisionFrom(ctx, o.helmAdopting, args)
	if err == nil && !rollout.SkipsPreflight([]manifest.Document{ch.doc}) {
		err = c.checkTypes(parser, &ch)
	}
	if err == nil {
		return nil
	}

	if reason := o.needOfNode(err, unknownSecret); reason != "" {
		return &uncertainError{reason: reason, cause: err}
	}
	return err
}

// keepReadableSecrets returns the Secrets of valuesSecrets whose values are in the documents. It removes the other
// entries from the chart, and returns the name of the first.
func (c *chart) keepReadableSecrets(docs []manifest.Document) (secrets map[string]*corev1.Secret, unknown string) {
	secrets = map[string]*corev1.Secret{}
	isUnknown := func(ref valuesSecret) bool {
		if len(ref.Keys) == 0 {
			return false // it has no effect
		}
		d, _ := rollout.Find(docs, manifest.Key{Kind: "Secret", Namespace: c.namespace(), Name: ref.Name})
		data := rollout.DataOf(d.Object)
		// A key that is missing or empty is left to other clients.
		if slices.ContainsFunc(ref.Keys, func(key string) bool { return len(data[key]) == 0 }) || d.IsEncrypted() {
			unknown = cmp.Or(unknown, ref.Name)
			return true
		}
		secrets[ref.Name] = &corev1.Secret{Data: data}
		return false
	}
	c.spec.ValuesSecrets = slices.DeleteFunc(slices.Clone(c.spec.ValuesSecrets), isUnknown)
	c.config.ValuesSecrets = slices.DeleteFunc(slices.Clone(c.config.ValuesSecrets), isUnknown)
	return secrets, unknown
}

// An uncertainError is a failure that the node may not have.
type uncertainError struct {
	// reason says what only the node has.
	reason string
	cause  error
}

func (e *uncertainError) Error() string {
	return fmt.Sprintf("only the node can tell whether the chart renders, because it needs %s: %v", e.reason, e.cause)
}

var (
	// loadFailure matches the errors that Helm returns before it looks at the values.
	loadFailure = regexp.MustCompile(`missing in charts/ directory: |^(error unpacking subchart|cannot load|validation:|parse error at|\w+ charts are not installable)`)
	// schemaFailure matches the error for invalid values, which precedes the templates.
	schemaFailure = regexp.MustCompile(`^values don't meet the specifications`)
	// versionFailure matches the error for the chart's range of Kubernetes versions. Without an API, Helm assumes the patch version 0.
	versionFailure = regexp.MustCompile(`^chart requires kubeVersion: (.*) which is incompatible`)
)

// needOfNode returns what the node has that may prevent an error, or "".
func (o *operation) needOfNode(err error, unknownSecret string) string {
	field, isOfField := errors.AsType[*fieldError](err)
	_, isOfHelm := errors.AsType[*commandError](err)
	versions := versionFailure.FindStringSubmatch(err.Error())
	switch {
	case !isOfHelm && (!isOfField || field.field == recordField), loadFailure.MatchString(err.Error()):
		return ""
	case versions != nil && chartfiles.InRange(version.Kubernetes, versions[1]):
		return "the exact version of Kubernetes"
	case versions != nil:
		return ""
	case unknownSecret != "":
		return "the values of Secret " + o.chart.namespace() + "/" + unknownSecret
	case schemaFailure.MatchString(err.Error()) || !o.queriesAPI():
		return ""
	default:
		return "the API for lookup or .Capabilities.APIVersions"
	}
}

// apiQuery matches the actions of a template whose result depends on the API.
var apiQuery = regexp.MustCompile(`\{\{(?:[^}]|\}[^}])*?\b(lookup|APIVersions)\b`)

// queriesAPI reports whether a file of the chart, or a value that it may pass to tpl, has a query of the API.
func (o *operation) queriesAPI() bool {
	archive, _ := o.chart.spec.archive() // the document has been checked
	return slices.ContainsFunc(o.values.files, apiQuery.Match) || apiQuery.MatchString(fmt.Sprint(o.chart.spec.Set)) || chartfiles.Contains(archive, apiQuery)
}
