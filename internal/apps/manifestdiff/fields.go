package manifestdiff

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A Field is one changed field. Its values are JSON values, nil where the field is absent.
type Field struct {
	// Path locates the field, as in spec.containers[0].image. An index refers to the new version, unless the
	// item was removed.
	Path   string `json:"path"`
	Before any    `json:"before,omitempty"`
	After  any    `json:"after,omitempty"`
}

// fields returns the fields that differ between two versions of an object, ordered by path.
func fields(before, after manifest.Document) []Field {
	old := decode(before.Written)
	now := decode(after.Written)
	if after.Key.Kind == "Secret" {
		mask(old, now)
	}
	if after.Key.Kind == "HelmChart" {
		abbreviateChart(old)
		abbreviateChart(now)
	}
	var d differ
	d.compare("", old, now)
	return d
}

// decode returns a document as JSON values, with numbers as written.
func decode(written []byte) map[string]any {
	dec := json.NewDecoder(bytes.NewReader(written))
	dec.UseNumber()
	var doc map[string]any
	if err := dec.Decode(&doc); err != nil {
		return nil // Written is always a JSON object
	}
	return doc
}

// A differ collects differences.
type differ []Field

func (d *differ) add(path string, before, after any) {
	*d = append(*d, Field{Path: path, Before: before, After: after})
}

func (d *differ) compare(path string, before, after any) {
	if reflect.DeepEqual(before, after) {
		return
	}
	switch old := before.(type) {
	case map[string]any:
		if now, ok := after.(map[string]any); ok {
			d.mappings(path, old, now)
			return
		}
	case []any:
		if now, ok := after.([]any); ok {
			d.lists(path, old, now)
			return
		}
	}
	d.add(path, before, after)
}

func (d *differ) mappings(path string, before, after map[string]any) {
	all := maps.Clone(before)
	maps.Copy(all, after)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		d.compare(keyPath(path, name), before[name], after[name])
	}
}

var plainName = regexp.MustCompile(`^[\w-]+$`)

// keyPath returns the path of a mapping key. A key that is not a plain name, such as a label key, is
// put in brackets.
func keyPath(path, name string) string {
	switch {
	case !plainName.MatchString(name):
		return path + "[" + name + "]"
	case path == "":
		return name
	default:
		return path + "." + name
	}
}

// lists matches items by name if every item has one, and by index otherwise.
func (d *differ) lists(path string, before, after []any) {
	oldNames, named := names(before)
	nowNames, alsoNamed := names(after)
	if !named || !alsoNamed {
		for i := range max(len(before), len(after)) {
			d.compare(itemPath(path, i), itemAt(before, i), itemAt(after, i))
		}
		return
	}

	for i, name := range nowNames {
		d.compare(itemPath(path, i), itemAt(before, slices.Index(oldNames, name)), after[i])
	}
	for i, name := range oldNames {
		if !slices.Contains(nowNames, name) {
			d.add(itemPath(path, i), before[i], nil)
		}
	}

	// The order is compared only for the items that both versions have.
	common := func(list, other []any) []any {
		return slices.DeleteFunc(slices.Clone(list), func(name any) bool { return !slices.Contains(other, name) })
	}
	oldOrder := common(oldNames, nowNames)
	nowOrder := common(nowNames, oldNames)
	if !slices.Equal(oldOrder, nowOrder) {
		d.add(path+" (order)", oldOrder, nowOrder)
	}
}

func itemPath(path string, i int) string { return fmt.Sprintf("%s[%d]", path, i) }

func itemAt(list []any, i int) any {
	if i < 0 || i >= len(list) {
		return nil
	}
	return list[i]
}

// names returns the names of a list's items, and whether each has a unique name.
func names(list []any) ([]any, bool) {
	all := []any{}
	for _, v := range list {
		m, _ := v.(map[string]any)
		name, ok := m["name"].(string)
		if !ok || slices.Contains(all, any(name)) {
			return nil, false
		}
		all = append(all, name)
	}
	return all, true
}
