package statusapi

import (
	"regexp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// foreignNames are the names by which a message about one namespace can refer to the rest of the node, as in
// "port 80 is already used by Service payroll/web". Only the text has such a reference, because many components and
// programs write messages.
type foreignNames struct {
	namespaces, apps, files sets.Set[string]
	// places are the prefixes of the host's paths and of the node's URLs.
	places []string
}

// newForeignNames collects the names in r that s does not include. files may include those of s.
func newForeignNames(r *control.Report, s *scope, files sets.Set[string]) foreignNames {
	f := foreignNames{namespaces: sets.New[string](), apps: sets.New[string](), files: files.Difference(s.files), places: []string{r.RootDir, r.ManifestDir}}
	for _, app := range r.Applications {
		f.namespaces.Insert(app.Namespaces...)
		f.places = append(f.places, app.HostPaths...)
		if _, isIncluded := s.apps[app.Name]; !isIncluded {
			f.apps.Insert(app.Name)
		}
	}
	for _, source := range r.Sources {
		f.places = append(f.places, source.Place)
		for _, o := range source.Objects {
			f.namespaces.Insert(o.Namespace)
		}
	}
	if r.Backups != nil {
		f.places = append(f.places, r.Backups.Repository)
	}

	f.namespaces.Delete("", s.namespace)
	f.files.Delete("")
	f.places = keep(f.places, func(place string) bool { return place != "" })
	return f
}

func (f foreignNames) isPlace(word string) bool {
	return slices.ContainsFunc(f.places, func(place string) bool { return strings.HasPrefix(word, place) })
}

var (
	wordPattern = regexp.MustCompile(`[^\s"'(),;=]+`)
	// wordEnd matches the number of a line, and punctuation.
	wordEnd = regexp.MustCompile(`(:\d+)*[.:]*$`)
	// objectPattern matches an object with its kind, such as "Service shop/web" or "pod shop/web-0".
	objectPattern = regexp.MustCompile(`^([A-Z][a-z]\w+|pod|claim) [a-z0-9-]+/[a-z0-9]`)
)

// cut returns a text up to its first reference to another namespace or to the host.
func (s *scope) cut(text string) string { return s.cutAt(text, s.isForeign) }

// cutPaths is cut for a remedy or a text about a volume, in which every path is one of the host.
func (s *scope) cutPaths(text string) string {
	return s.cutAt(text, func(previous, word string) bool { return strings.HasPrefix(word, "/") || s.isForeign(previous, word) })
}

func (s *scope) cutAt(text string, isForeign func(previous, word string) bool) string {
	previous, end := "", len(text)
	for _, at := range wordPattern.FindAllStringIndex(text, -1) {
		word := wordEnd.ReplaceAllString(text[at[0]:at[1]], "")
		isNamespace := slices.Contains([]string{"namespace", "namespaces", "-n", "--namespace"}, strings.ToLower(previous))
		if isNamespace && s.foreign.namespaces.Has(word) {
			return withheld // The name of the object may precede that of its namespace.
		}
		if isForeign(previous, word) {
			end = min(end, at[0])
		}
		previous = word
	}
	switch end {
	case len(text):
		return text
	case 0:
		return withheld
	default:
		return text[:end] + "…"
	}
}

func (s *scope) isForeign(previous, word string) bool {
	namespace, name, isQualified := strings.Cut(word, "/")
	switch {
	case s.files.Has(word), s.charts.Has(health.Object{Kind: previous, Namespace: namespace, Name: name}):
		return false
	case s.foreign.files.Has(word), s.foreign.isPlace(word), previous == "application" && s.foreign.apps.Has(word):
		return true
	default:
		return isQualified && namespace != s.namespace && (s.foreign.namespaces.Has(namespace) || objectPattern.MatchString(previous+" "+word))
	}
}
