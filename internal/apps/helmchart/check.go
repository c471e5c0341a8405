package helmchart

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"path"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/apps/helmerror"
	"github.com/holdfast-dev/holdfast/internal/kube/chartfiles"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

const (
	maxReleaseName = 53 // Helm's limit
	tooLargeHint   = "list its large files in .helmignore, and package it again"
)

// Check returns the problems of a HelmChart or HelmChartConfig, and none for another document.
func Check(d manifest.Document) []manifest.Problem {
	if !IsDocument(d) {
		return nil
	}
	c := checker{doc: d}
	switch {
	case d.GVK.Version != "v1":
		c.report("apiVersion", fmt.Sprintf("unknown version %q", d.GVK.Version), "write "+Group+"/v1")
	case d.HasCiphertext():
		c.report("spec", "has values that SOPS has encrypted, and only Secrets are decrypted", "move them to an encrypted Secret, and name it in spec.valuesSecrets")
	case d.Key.Kind == chartKind:
		var decoded document[chartSpec]
		c.problems = d.Decode(&decoded)
		if len(c.problems) == 0 {
			c.checkReleaseFields(&decoded.Spec)
			c.checkSourceFields(&decoded.Spec)
			c.checkValuesFields(&decoded.Spec.configSpec)
			c.checkSetField(decoded.Spec.Set)
			if slices.ContainsFunc(decoded.Spec.ValuesFiles, path.IsAbs) {
				c.report("spec.valuesFiles", "it has an absolute path", "write a path that is relative to this file")
			}
		}
	case d.Key.Kind == configKind:
		var decoded document[configSpec]
		c.problems = d.Decode(&decoded)
		if len(c.problems) == 0 {
			c.checkValuesFields(&decoded.Spec)
		}
	default:
		c.report("kind", fmt.Sprintf("unknown kind %q of %q", d.Key.Kind, Group), "write "+chartKind+" or "+configKind)
	}
	return c.problems
}

// CheckSet returns the problems between valid documents: two charts for one release.
func CheckSet(docs []manifest.Document) []manifest.Problem { return newChartSet(docs).problems }

type checker struct {
	doc      manifest.Document
	problems []manifest.Problem
}

func (c *checker) report(field, message string, hint shellword.Remedy) {
	c.problems = append(c.problems, c.doc.Problem(manifest.ReasonInvalid, field, message, hint))
}

func (c *checker) checkReleaseFields(s *chartSpec) {
	if len(c.doc.Key.Name) > maxReleaseName {
		c.report("metadata.name", fmt.Sprintf("a release name has at most %d characters", maxReleaseName), "shorten it")
	}
	if s.TargetNamespace != "" && len(validation.IsDNS1123Label(s.TargetNamespace)) > 0 {
		c.report("spec.targetNamespace", fmt.Sprintf("%q is not a valid namespace", s.TargetNamespace), "use lower-case letters, digits and hyphens")
	}

	if s.Timeout != nil && s.Timeout.Duration <= 0 {
		c.report("spec.timeout", "must be positive", "write a duration such as 10m")
	}
	if s.BackOffLimit != nil && *s.BackOffLimit < 0 {
		c.report("spec.backOffLimit", "must not be negative", "write 0 for a single attempt")
	}
	if s.HelmVersion == "v2" {
		c.report("spec.helmVersion", "Helm 2 is not supported", removeField)
	}
	c.oneOf("spec.driver", s.Driver, "secret", "configmap")
}

// oneOf checks an optional field that has a fixed set of values.
func (c *checker) oneOf(field, value string, allowed ...string) {
	if value != "" && !slices.Contains(allowed, value) {
		c.report(field, fmt.Sprintf("unsupported value %q", value), shellword.Remedyf("remove the field, or write one of %q", allowed))
	}
}

func (c *checker) checkSourceFields(s *chartSpec) {
	if s.ChartContent != "" { // it overrides the other fields
		const hint = "write the output of `base64 -w0 CHART.tgz`"
		if data, err := s.archive(); err != nil {
			c.report("spec.chartContent", "not base64", hint)
		} else if _, err := readChartFile(data); errors.Is(err, chartfiles.ErrTooLarge) {
			c.report("spec.chartContent", err.Error(), tooLargeHint)
		} else if err != nil {
			c.report("spec.chartContent", err.Error(), hint)
		}
		return
	}

	if s.Repo != "" {
		c.url("spec.repo", s.repository())
	}
	switch {
	case s.Chart == "":
		c.report("spec.chart", "required", "name the chart, or set spec.chartContent")
	case strings.Contains(s.Chart, "%{KUBERNETES_API}%"):
		c.report("spec.chart", "the API server serves no static charts", "put the archive into spec.chartContent; for Traefik, use Holdfast's "+traefikExample+" instead of this file")
	case strings.Contains(s.Chart, "://"):
		c.url("spec.chart", s.Chart)
	case s.Repo == "" && strings.HasPrefix(s.Chart, stablePrefix):
		// The chart is in the default repository.
	case s.Repo == "" && manifestdir.IsChartPath(s.Chart):
		if s.Version != "" {
			c.report("spec.version", "a chart in a directory has only one version", removeField)
		}
	case s.Repo == "":
		c.report("spec.repo", fmt.Sprintf("required, because %q is neither a URL nor a relative path", s.Chart),
			"add the URL of the chart's repository; or, for a directory, begin spec.chart with ./ or ../")
	case strings.Contains(s.Chart, "/") && !isOCI(s.Repo):
		c.report("spec.chart", fmt.Sprintf("%q is not the name of a chart", s.Chart), shellword.Remedyf("write %s", path.Base(s.Chart)))
	}

	if s.RepoCA != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(s.RepoCA)) {
		c.report("spec.repoCA", "it contains no certificate", "write the CA's certificate in PEM format")
	}
}

func (c *checker) url(field, text string) {
	u, err := url.Parse(text)
	switch {
	case err != nil || u.Host == "" || !slices.Contains([]string{"https", "http", "oci"}, u.Scheme):
		c.report(field, "not a valid URL", "begin it with https://, http:// or oci://")
	case u.User != nil:
		c.report(field, "the URL contains credentials, which would appear in messages", "put them into a Secret, and name it in spec.authSecret")
	}
}

// readChartFile checks that data is a whole archive of a chart, and returns the Chart.yaml of its top directory.
func readChartFile(data []byte) (text []byte, err error) {
	found := false
	err = chartfiles.Read(data, func(name string, content io.Reader) {
		found = found || path.Base(name) == chartfiles.ChartFile
		if isTop, _ := path.Match("*/"+chartfiles.ChartFile, name); isTop && text == nil {
			text, _ = io.ReadAll(content) // Read returns the error
		}
	})
	if err == nil && !found {
		return nil, errors.New("the archive has no Chart.yaml")
	}
	return text, err
}

func (c *checker) checkValuesFields(s *configSpec) {
	if err := checkValues([]byte(s.ValuesContent)); errors.Is(err, chartfiles.ErrTooManyValues) {
		c.report("spec.valuesContent", err.Error(), chartfiles.TooManyValuesHint)
	} else if err != nil {
		c.report("spec.valuesContent", err.Error(), "write the content of a values.yaml; lines are counted from its first")
	}
	for i, secret := range s.ValuesSecrets {
		if secret.Name == "" && len(secret.Keys) > 0 {
			c.report(fmt.Sprintf("spec.valuesSecrets[%d]", i), "the name is required", "name a Secret and its keys that contain values")
		}
	}
	c.oneOf("spec.failurePolicy", s.FailurePolicy, "abort", "retry", "reinstall")
	c.oneOf("spec.serverSide", s.ServerSide, "true", "false", "auto")
}

// checkValues checks the size and syntax of a values file. The error quotes no value.
func checkValues(text []byte) error {
	if err := chartfiles.CheckValueCount(text); err != nil {
		return err
	}
	documents, err := helmerror.Documents(text)
	if err != nil {
		return errors.New(`only a comment may follow "---"`)
	}
	for i, document := range documents {
		place := ""
		if i > 0 {
			place = fmt.Sprintf("document %d: ", i+1)
		}
		data, err := yaml.YAMLToJSON(document)
		if err != nil {
			if where, ok := strings.CutPrefix(err.Error(), "yaml: line "); ok {
				return errors.New(place + "not valid YAML: line " + where)
			}
			return errors.New(place + "not valid YAML")
		}
		if data[0] != '{' && string(data) != "null" {
			return errors.New(place + "not a mapping")
		}
	}
	return nil
}

func (c *checker) checkSetField(values map[string]any) {
	for _, key := range slices.Sorted(maps.Keys(values)) {
		field := "spec.set[" + key + "]"
		switch values[key].(type) {
		case nil, bool, int64, string:
		case float64:
			c.report(field, "a number with a fraction may lose digits", "put it in quotes")
		default:
			c.report(field, "expected a string, an integer or a boolean", "put lists and mappings into spec.values")
		}
		if key == "" || strings.ContainsAny(key, "=,") {
			c.report(field, "not a valid key", "write a path such as image.tag, or use spec.values")
		}
	}
}
