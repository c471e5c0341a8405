package helmchart

import (
	"cmp"
	"encoding/base64"
	"net/url"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"
	kjson "sigs.k8s.io/json"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// Group is the API group of the documents.
const Group = "helm.cattle.io"

const (
	chartKind  = "HelmChart"
	configKind = "HelmChartConfig"

	defaultTimeout = 5 * time.Minute
)

// document is a HelmChart or a HelmChartConfig.
type document[Spec any] struct {
	metav1.TypeMeta `json:",inline"`

	Metadata metav1.ObjectMeta `json:"metadata"`
	Spec     Spec              `json:"spec"`
	Status   any               `json:"status,omitempty"` // in a document that was exported from k3s
}

// configSpec is the spec of a HelmChartConfig, and the part of a HelmChart's that it overrides.
type configSpec struct {
	ValuesContent string         `json:"valuesContent,omitempty"`
	Values        map[string]any `json:"values,omitempty"`
	ValuesSecrets []valuesSecret `json:"valuesSecrets,omitempty"`
	FailurePolicy string         `json:"failurePolicy,omitempty"`
	// ServerSide is "true", "false" or "auto".
	ServerSide     string `json:"serverSide,omitempty"`
	ForceConflicts *bool  `json:"forceConflicts,omitempty"`
}

type valuesSecret struct {
	Name          string   `json:"name"`
	Keys          []string `json:"keys,omitempty"`
	IgnoreUpdates bool     `json:"ignoreUpdates,omitempty"`
}

// chartSpec is the spec of a HelmChart.
type chartSpec struct {
	Chart        string `json:"chart,omitempty"`
	Version      string `json:"version,omitempty"`
	Repo         string `json:"repo,omitempty"`
	ChartContent string `json:"chartContent,omitempty"`
	// ValuesFiles, and a Chart that is a path, are only checked here. Package manifestdir embeds their content.
	ValuesFiles []string `json:"valuesFiles,omitempty"`

	TargetNamespace string           `json:"targetNamespace,omitempty"`
	CreateNamespace bool             `json:"createNamespace,omitempty"`
	TakeOwnership   bool             `json:"takeOwnership,omitempty"`
	Timeout         *metav1.Duration `json:"timeout,omitempty"`
	BackOffLimit    *int32           `json:"backOffLimit,omitempty"`
	HelmVersion     string           `json:"helmVersion,omitempty"`
	Driver          string           `json:"driver,omitempty"`

	configSpec `json:",inline"`

	Set map[string]any `json:"set,omitempty"`

	AuthSecret            corev1.LocalObjectReference `json:"authSecret,omitzero"`
	AuthPassCredentials   bool                        `json:"authPassCredentials,omitempty"`
	DockerRegistrySecret  corev1.LocalObjectReference `json:"dockerRegistrySecret,omitzero"`
	RepoCA                string                      `json:"repoCA,omitempty"`
	RepoCAConfigMap       corev1.LocalObjectReference `json:"repoCAConfigMap,omitzero"`
	InsecureSkipTLSVerify bool                        `json:"insecureSkipTLSVerify,omitempty"`
	PlainHTTP             bool                        `json:"plainHTTP,omitempty"`

	// These configure the Job in which k3s runs Helm, and have no effect.
	Bootstrap          bool                       `json:"bootstrap,omitempty"`
	JobImage           string                     `json:"jobImage,omitempty"`
	PodSecurityContext *corev1.PodSecurityContext `json:"podSecurityContext,omitempty"`
	SecurityContext    *corev1.SecurityContext    `json:"securityContext,omitempty"`
}

// archive decodes ChartContent, which YAML may have wrapped at any white space.
func (s *chartSpec) archive() ([]byte, error) {
	return base64.StdEncoding.DecodeString(strings.Join(strings.Fields(s.ChartContent), ""))
}

// reference returns the URL of the chart, or "" if it is a name in a repository.
func (s *chartSpec) reference() string {
	switch {
	case strings.Contains(s.Chart, "://"):
		return s.Chart
	case isOCI(s.Repo):
		return strings.TrimSuffix(s.repository(), "/") + "/" + s.Chart
	default:
		return ""
	}
}

// stablePrefix begins the name of a chart in Helm's former default repository, which k3s still knows.
const (
	stablePrefix     = "stable/"
	stableRepository = "https://charts.helm.sh/stable"
)

// repository returns the URL of the repository without any credentials, or "".
func (s *chartSpec) repository() string {
	if s.Repo == "" && strings.HasPrefix(s.Chart, stablePrefix) {
		return stableRepository
	}
	u, err := url.Parse(s.Repo)
	if err != nil || u.User == nil {
		return s.Repo
	}
	u.User = nil
	return u.String()
}

// isArchiveURL reports whether the chart is downloaded without a repository or a registry.
func (s *chartSpec) isArchiveURL() bool {
	return s.ChartContent == "" && strings.Contains(s.Chart, "://") && !isOCI(s.Chart)
}

func isOCI(address string) bool { return strings.HasPrefix(address, "oci://") }

// A chart is a HelmChart with its HelmChartConfig.
type chart struct {
	doc    manifest.Document
	spec   chartSpec
	config configSpec
	// invalid is set for a saved document that this version rejects. Its release is left unchanged.
	invalid bool
}

// namespace returns the namespace of the document, and of the Secrets and ConfigMaps that it names. The
// release may be in another namespace.
func (c *chart) namespace() string { return cmp.Or(c.doc.Key.Namespace, manifest.DefaultNamespace) }

func (c *chart) release() types.NamespacedName {
	return types.NamespacedName{Namespace: cmp.Or(c.spec.TargetNamespace, c.namespace()), Name: c.doc.Key.Name}
}

func (c *chart) timeout() time.Duration {
	if c == nil || c.spec.Timeout == nil {
		return defaultTimeout
	}
	return c.spec.Timeout.Duration
}

func (c *chart) waits() bool { return c.doc.Meta().GetAnnotations()[rollout.WaitAnnotation] != "false" }

// applyFlags returns Helm's flags for serverSide and forceConflicts, which override earlier flags.
// installs is set for an installation.
func (c *chart) applyFlags(installs bool) []string {
	serverSide := cmp.Or(c.config.ServerSide, c.spec.ServerSide)
	forces := ptr.Deref(cmp.Or(c.config.ForceConflicts, c.spec.ForceConflicts), false)
	switch {
	case forces && serverSide != "false": // Helm rejects the flag with client-side apply
		return []string{"--server-side=true", "--force-conflicts"}
	case serverSide == "auto" && installs:
		return []string{"--server-side=true"}
	case serverSide != "":
		return []string{"--server-side=" + serverSide}
	default:
		return nil
	}
}

// retries returns how often a failed revision is attempted again, or noLimit.
func (c *chart) retries() int {
	switch {
	case cmp.Or(c.config.FailurePolicy, c.spec.FailurePolicy) == "abort":
		return 0
	case c.spec.BackOffLimit != nil:
		return int(*c.spec.BackOffLimit)
	default:
		return noLimit
	}
}

// IsDocument reports whether a document is for this package rather than for the API.
func IsDocument(d manifest.Document) bool { return d.Key.Group == Group }

// IsChart reports whether a document is a HelmChart.
func IsChart(d manifest.Document) bool { return IsDocument(d) && d.Key.Kind == chartKind }

// Split separates the documents of this package from the others.
func Split(docs []manifest.Document) (charts, others []manifest.Document) {
	for _, d := range docs {
		if IsDocument(d) {
			charts = append(charts, d)
		} else {
			others = append(others, d)
		}
	}
	return charts, others
}

// Release returns the release that a HelmChart describes.
func Release(d manifest.Document) types.NamespacedName { return newChart(d).release() }

// ShareChart reports whether two sets of documents install the same chart, in any version and with any values.
func ShareChart(a, b []manifest.Document) bool {
	return sourcesOf(a).Intersection(sourcesOf(b)).Len() > 0
}

// A chartSource identifies a chart.
type chartSource struct{ repo, chart, content string }

func sourcesOf(docs []manifest.Document) sets.Set[chartSource] {
	sources := sets.New[chartSource]()
	for _, d := range docs {
		if IsChart(d) {
			spec := newChart(d).spec
			sources.Insert(chartSource{repo: spec.Repo, chart: spec.Chart, content: spec.ChartContent})
		}
	}
	return sources
}

func newChart(d manifest.Document) *chart {
	var decoded document[chartSpec]
	_ = kjson.UnmarshalCaseSensitivePreserveInts(d.Written, &decoded) // Check reports errors; the other fields still name the release
	return &chart{doc: d, spec: decoded.Spec}
}

// A chartSet contains the HelmCharts of the manifest directory, each joined with its HelmChartConfig.
type chartSet struct {
	charts   map[types.NamespacedName]*chart // by release
	problems []manifest.Problem
	warnings []health.Problem
}

func newChartSet(docs []manifest.Document) chartSet {
	set := chartSet{charts: map[types.NamespacedName]*chart{}}
	var all []*chart
	for _, d := range docs {
		if !IsChart(d) {
			continue
		}
		c := newChart(d)
		if first, ok := set.charts[c.release()]; ok {
			set.problems = append(set.problems, d.Duplicate(first.doc))
			continue
		}
		problems := Check(d)
		c.invalid = len(problems) > 0
		set.charts[c.release()] = c
		all = append(all, c)
		set.problems = append(set.problems, problems...)
		set.warnings = append(set.warnings, chartWarnings(c)...)
	}

	for _, d := range docs {
		if IsDocument(d) && d.Key.Kind == configKind {
			set.configure(all, d)
		}
	}
	return set
}

// configure adds a HelmChartConfig to the chart of the same name and namespace.
func (s *chartSet) configure(charts []*chart, d manifest.Document) {
	i := slices.IndexFunc(charts, func(c *chart) bool {
		return c.doc.Key.Name == d.Key.Name && c.namespace() == cmp.Or(d.Key.Namespace, manifest.DefaultNamespace)
	})
	if i < 0 {
		s.warnings = append(s.warnings, orphanWarning(d))
		return
	}
	var decoded document[configSpec]
	if problems := d.Decode(&decoded); len(problems) > 0 {
		charts[i].invalid = true
		s.problems = append(s.problems, problems...)
	}
	charts[i].config = decoded.Spec
	s.warnings = append(s.warnings, configWarnings(d, &decoded.Spec)...)
}
