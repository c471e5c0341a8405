package grouping

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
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
