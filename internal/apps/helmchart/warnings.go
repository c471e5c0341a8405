package helmchart

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

const (
	// traefikExample is the HelmChart that replaces the Traefik of k3s.
	traefikExample = "examples/k3s/traefik.yaml"
	// unmanagedAnnotation makes k3s ignore a HelmChart.
	unmanagedAnnotation = "helmcharts.helm.cattle.io/unmanaged"
	removeField         = "remove the field"
)

// chartWarnings returns the fields of a HelmChart that k3s accepts, and that have less effect here.
func chartWarnings(c *chart) []health.Problem {
	warnings := configWarnings(c.doc, &c.spec.configSpec)
	warn := func(field, message string, hint shellword.Remedy) {
		warnings = append(warnings, c.doc.Warning(health.IneffectiveField, field, message, hint))
	}
	if field := c.spec.jobField(); field != "" {
		warn("spec."+field, "it has no effect: Helm runs on the host, not in a Job", removeField)
	}
	if _, ok := c.doc.Meta().GetAnnotations()[unmanagedAnnotation]; ok {
		warn("metadata.annotations["+unmanagedAnnotation+"]", "it has no effect: every HelmChart in the manifest directory is installed",
			"remove the annotation; or, for no release, the document")
	}

	if c.spec.Driver == "configmap" {
		warn("spec.driver", "it has no effect: releases are stored in Secrets", removeField)
	}
	if c.spec.AuthSecret.Name != "" && c.spec.isArchiveURL() {
		warn("spec.authSecret", "it has no effect: credentials are sent only to a repository or a registry", "set spec.repo, and the chart's name in spec.chart")
	}

	for _, key := range slices.Sorted(maps.Keys(c.spec.Set)) {
		text, _ := c.spec.Set[key].(string)
		if strings.Contains(strings.ReplaceAll(text, `\,`, ""), `\`) {
			warn("spec.set["+key+"]", "a backslash escapes the next character and is dropped, as in k3s",
				"move the value to spec.values, which has no escapes")
		}
	}
	return warnings
}

// configWarnings is chartWarnings for the fields that both kinds have.
func configWarnings(d manifest.Document, s *configSpec) []health.Problem {
	var warnings []health.Problem
	if s.FailurePolicy == "reinstall" {
		warnings = append(warnings, d.Warning(health.IneffectiveField, "spec.failurePolicy",
			`"reinstall" has no effect: a failed upgrade never uninstalls a release`, removeField))
	}
	if s.ServerSide == "false" && ptr.Deref(s.ForceConflicts, false) {
		warnings = append(warnings, d.Warning(health.IneffectiveField, "spec.forceConflicts", "it has no effect without server-side apply", removeField))
	}
	for i, secret := range s.ValuesSecrets {
		if len(secret.Keys) == 0 {
			warnings = append(warnings, d.Warning(health.IneffectiveField, fmt.Sprintf("spec.valuesSecrets[%d]", i),
				"it has no effect without keys", "list the Secret's keys that contain values"))
		}
	}
	return warnings
}

// orphanWarning returns the warning for a HelmChartConfig without a HelmChart.
func orphanWarning(d manifest.Document) health.Problem {
	hint := shellword.Remedyf("add that HelmChart; of the charts that k3s packages, Traefik is in Holdfast's " + traefikExample)
	if d.Key.Name == "traefik" {
		hint = "Traefik is not built in: copy Holdfast's " + traefikExample + ", the HelmChart kube-system/traefik, into the manifest directory"
	}
	return d.Warning(health.IneffectiveField, "metadata.name", "it has no effect: the manifest directory has no HelmChart of this name and namespace", hint)
}

// jobField returns the first field that configures the Job of k3s, or "".
func (s *chartSpec) jobField() string {
	switch {
	case s.Bootstrap:
		return "bootstrap"
	case s.JobImage != "":
		return "jobImage"
	case s.PodSecurityContext != nil:
		return "podSecurityContext"
	case s.SecurityContext != nil:
		return "securityContext"
	default:
		return ""
	}
}
