package grouping

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// Annotation names the application of a document.
const Annotation = "holdfast.dev/application"

// CheckAnnotation returns the problems of a document's [Annotation].
func CheckAnnotation(d manifest.Document) []manifest.Problem {
	const field = "metadata.annotations[" + Annotation + "]"
	name, ok := d.Meta().GetAnnotations()[Annotation]
	switch {
	case !ok:
		return nil
	case isStaticPod(d.Key):
		return []manifest.Problem{d.Problem(manifest.ReasonRejected, field,
			"a static pod belongs to no application", "remove the annotation, or use a Deployment")}
	case len(validation.IsDNS1123Label(name)) > 0:
		return []manifest.Problem{d.Problem(manifest.ReasonInvalid, field,
			fmt.Sprintf("%q is not a valid name", name), `use up to 63 lower-case letters, digits and inner dashes, as in "shop-db"`)}
	default:
		return nil
	}
}

// NameWarnings returns a warning for each application whose name has lost letters of its path, as "b-ro" has
// of "Büro". The name is not corrected, because scripts and backups may refer to it.
func NameWarnings(apps []Application) []health.Problem {
	var warnings []health.Problem
	for _, app := range apps {
		if slices.ContainsFunc(app.Documents, func(d manifest.Document) bool { return d.Meta().GetAnnotations()[Annotation] != "" }) {
			continue
		}

		// A workload's path names the application, if there is a workload.
		i := slices.IndexFunc(app.Documents, func(d manifest.Document) bool { return isWorkloadKind(d.Key.Kind) })
		d := app.Documents[max(i, 0)]
		if element := mangledElement(d.File, app.Name); element != "" {
			warnings = append(warnings, d.Warning(health.ManifestSuspicious, "metadata",
				fmt.Sprintf("the application in %q is named %q, because a name has only the letters a to z", element, app.Name),
				`to choose the name, add the annotation "`+Annotation+`: NAME" to this object and to the application's other workloads`))
		}
	}
	return warnings
}

// mangledElement returns the element of a path that is part of a name without some of its letters, or "".
func mangledElement(file, name string) string {
	isLost := func(r rune) bool { return r > unicode.MaxASCII && unicode.In(r, unicode.Letter, unicode.Mark) }
	file = strings.TrimPrefix(file, manifestdir.RevisionPrefix)
	for _, element := range slices.Backward(strings.Split(strings.TrimSuffix(file, path.Ext(file)), "/")) {
		word := kindSuffix.ReplaceAllString(sanitize(element), "")
		if strings.ContainsFunc(element, isLost) && strings.Contains("-"+name+"-", "-"+word+"-") {
			return element
		}
	}
	return ""
}

// defaultName is for an application whose path yields no name, such as a kustomization at the top.
const defaultName = "main"

var (
	untypeable = regexp.MustCompile(`[^a-z0-9-]+`)
	kindSuffix = regexp.MustCompile(`-(deployment|statefulset|daemonset)$`)
	// generic matches the names of files and directories that do not tell applications apart.
	generic = regexp.MustCompile(`^(apps?|bases?|deploy|deployment|k8s|kubernetes|kustomize|manifests?|overlays?|resources)$`)
)

func sanitize(text string) string {
	name := untypeable.ReplaceAllString(strings.ToLower(text), "-")
	return cmp.Or(strings.Trim(name, "-"), defaultName)
}

// pathWords returns the words from which a unit is named, with the most telling last.
func pathWords(unit string) []string {
	name := strings.TrimPrefix(unit, manifestdir.RevisionPrefix)
	if manifest.IsManifest(path.Base(name)) {
		name = strings.TrimSuffix(name, path.Ext(name))
	}

	var words []string
	elements := strings.Split(name, "/")
	for i, element := range elements {
		word := kindSuffix.ReplaceAllString(sanitize(element), "")
		switch {
		case strings.Trim(element, ".") == "", generic.MatchString(word):
		case len(words) > 0 && elements[i-1] == "overlays":
			words[len(words)-1] += "-" + word
		default:
			words = append(words, word)
		}
	}
	if len(words) == 0 {
		words = []string{sanitize(path.Base(name))}
	}
	if manifestdir.InRevision(unit) {
		words = slices.Insert(words, 0, "git")
	}
	return words
}

// A draft is an application that needs a name.
type draft struct {
	words   []string
	extra   int // the number of words before the last that the name uses
	members []*member
}

func (d *draft) name() string { return strings.Join(d.words[len(d.words)-1-d.extra:], "-") }

// assignNames places the members of each draft under the fewest last words that no other draft has. If the
// words run out, it adds a number.
func assignNames(drafts []*draft) {
	uses := map[string]int{}
	for grown := true; grown; {
		grown = false
		clear(uses)
		for _, d := range drafts {
			uses[d.name()]++
		}
		for _, d := range drafts {
			if uses[d.name()] > 1 && d.extra < len(d.words)-1 {
				d.extra++
				grown = true
			}
		}
	}

	taken := map[string]bool{}
	for _, d := range drafts {
		name := d.name()
		for n := 2; taken[name] || name != d.name() && uses[name] > 0; n++ {
			name = fmt.Sprintf("%s-%d", d.name(), n)
		}
		taken[name] = true
		place(d.members, name)
	}
}
