package manifest

import (
	"bytes"
	"regexp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// variable matches ${NAME} and ${NAME:=default}, but not their escaped form $${NAME}. A name in lower case is more
// often meant for a program such as nginx.
var variable = regexp.MustCompile(`(?:^|[^$])\$\{([A-Z][A-Z0-9_]*)(?::?[-=][^}]*)?\}`)

const variableHint = "the node replaces no variables, unlike Flux or envsubst: write the value, or set it with a kustomization's patches or replacements"

// literalGroups are the groups of custom resources whose controllers are known to expand no variables.
var literalGroups = []string{"cert-manager.io", "gateway.networking.k8s.io", "metallb.io", "traefik.io"}

// CheckVariables warns of the first ${NAME} in a document that nothing can expand. It omits whatever a shell or a
// program may read: commands, the data of ConfigMaps and Secrets, texts of several lines, and most custom resources.
func CheckVariables(d Document) []health.Problem {
	_, isCustom := d.Object.(*unstructured.Unstructured)
	isData := slices.Contains([]string{"ConfigMap", "Secret", "CustomResourceDefinition"}, d.Key.Kind)
	if isData || (isCustom && !slices.Contains(literalGroups, d.Key.Group)) || !bytes.Contains(d.Written, []byte("${")) {
		return nil
	}
	root, _ := jsonTree(d.Written) // Written is valid JSON.
	field := findVariable(root, "")
	if field == "" {
		return nil
	}
	// The value is not quoted, because it may be a password.
	return []health.Problem{d.Warning(health.IneffectiveField, field, "its ${…} is used as it is written", variableHint)}
}

// findVariable returns the path of the first field below v that has a variable, or "".
func findVariable(v *value, path string) string {
	if variableIn(v) != "" {
		return path
	}
	for i, item := range v.items {
		if found := findVariable(item, index(path, i)); found != "" {
			return found
		}
	}
	for _, m := range v.fields {
		var found string
		switch m.name {
		case "command", "args":
			// A shell may expand these.
		case "env":
			found = findVariableInEnv(v, child(path, m.name))
		default:
			found = findVariable(m.value, child(path, m.name))
		}
		if found != "" {
			return found
		}
	}
	return ""
}

// findVariableInEnv is findVariable for a container's environment. Some programs, such as those that use Spring,
// expand a reference to another variable of their environment.
func findVariableInEnv(container *value, path string) string {
	env := container.get("env").items
	for i, item := range env {
		name := variableIn(item.get("value"))
		mayBeSet := container.get("envFrom") != nil || slices.ContainsFunc(env, func(other *value) bool { return other.str("name") == name })
		if name != "" && (name == item.str("name") || !mayBeSet) {
			return child(index(path, i), "value")
		}
	}
	return ""
}

// variableIn returns the name of the first variable in a text of one line, or "". v may be nil.
func variableIn(v *value) string {
	if v == nil {
		return ""
	}
	text, _ := v.data.(string)
	if match := variable.FindStringSubmatch(text); match != nil && !strings.Contains(text, "\n") {
		return match[1]
	}
	return ""
}
