package pitfalls

import (
	"bufio"
	"maps"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/credentialfile"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

var variableName = regexp.MustCompile(`^[A-Za-z_]\w*$`)

// generatedVariables warns of the variables in a generated ConfigMap or Secret whose values have quotes, a comment
// or spaces around them. Compose removes those from the lines of a .env file, and kustomize does not.
func generatedVariables(d manifest.Document) []health.Problem {
	if !manifestdir.IsKustomization(d.File) {
		return nil
	}
	switch obj := d.Object.(type) {
	case *corev1.ConfigMap:
		return suspiciousVariables(d, obj.Data)
	case *corev1.Secret:
		return suspiciousVariables(d, obj.Data)
	default:
		return nil
	}
}

func suspiciousVariables[V string | []byte](d manifest.Document, data map[string]V) []health.Problem {
	var warnings []health.Problem
	for _, name := range slices.Sorted(maps.Keys(data)) {
		if !variableName.MatchString(name) || len(data[name]) > bufio.MaxScanTokenSize || strings.Contains(string(data[name]), "\n") {
			continue // it cannot be from a line of a .env file
		}
		field := "data[" + name + "]"
		if suspicion := credentialfile.ValueSuspicion(string(data[name])); suspicion != "" && d.IsGenerated(field) {
			warnings = append(warnings, d.Warning(health.SettingsSuspicious, field, suspicion,
				shellword.Remedyf("correct %s in the generator's env file, or add this warning to silences if the value works", name)))
		}
	}
	return warnings
}
