package datacheck

import (
	"path"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// settingsText is the text from which the programs of an application can learn where their files are: commands, working
// directories, variables, ConfigMaps and Secrets. It omits the volumes, whose paths a program does not see.
type settingsText string

func settingsOf(docs []manifest.Document) settingsText {
	var texts []string
	for _, d := range docs {
		switch object := d.Object.(type) {
		case *corev1.ConfigMap:
			texts = appendValues(appendValues(texts, object.Data), object.BinaryData)
		case *corev1.Secret:
			texts = appendValues(appendValues(texts, object.Data), object.StringData)
		}
		if pod, _ := d.Pod(); pod != nil {
			texts = appendContainers(appendContainers(texts, pod.Spec.InitContainers), pod.Spec.Containers)
		}
	}
	return settingsText(strings.Join(texts, "\n"))
}

func appendValues[T string | []byte](texts []string, data map[string]T) []string {
	for _, value := range data {
		texts = append(texts, string(value))
	}
	return texts
}

func appendContainers(texts []string, containers []corev1.Container) []string {
	for _, c := range containers {
		texts = append(append(append(texts, c.WorkingDir), c.Command...), c.Args...)
		for _, variable := range c.Env {
			texts = append(texts, variable.Value)
		}
	}
	return texts
}

// count returns how often a name or a path occurs, other than as a part of a longer name.
func (s settingsText) count(name string) (n int) {
	parts := strings.Split(string(s), name)
	for i := 1; i < len(parts); i++ {
		before, _ := utf8.DecodeLastRuneInString(parts[i-1])
		after, _ := utf8.DecodeRuneInString(parts[i])
		if !isInName(before) && !isInName(after) {
			n++
		}
	}
	return n
}

func isInName(r rune) bool {
	return unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("._-", r)
}

// namedSubdirs returns those of the names in dir, a directory of a container, that the application is configured to use.
// A name counts if the edit adds it to the settings, as in --dir=./db. It also counts if the settings have its whole path
// and it is not among former, the names in the old volume. Other mentions say nothing: a database's user is often named
// like its directory.
func (e change) namedSubdirs(dir string, names, former []string) []string {
	before, after := settingsOf(e.Before), settingsOf(e.After)
	return filter(names, func(name string) bool {
		hasPath := after.count(path.Join(dir, name)) > 0 && !slices.Contains(former, name)
		return hasPath || after.count(name) > before.count(name)
	})
}
