package manifest

import (
	"cmp"
	"reflect"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// fields are the JSON fields of a struct, in declaration order.
type fields struct {
	names  []string
	byName map[string]reflect.StructField
}

// fieldsOf lists a struct's JSON fields, inlined ones included.
func fieldsOf(t reflect.Type) fields {
	f := fields{byName: map[string]reflect.StructField{}}
	f.addAll(t)
	return f
}

func (f *fields) addAll(t reflect.Type) {
	for sf := range t.Fields() {
		name, opts, _ := strings.Cut(sf.Tag.Get("json"), ",")
		hidden := !sf.IsExported() && !sf.Anonymous
		if name == "-" || hidden {
			continue
		}
		inlined := sf.Anonymous || strings.Contains(opts, "inline")
		switch {
		case name == "" && inlined:
			f.addAll(deref(sf.Type))
		case name != "":
			f.names = append(f.names, name)
			f.byName[name] = sf
		}
	}
}

func deref(t reflect.Type) reflect.Type {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t
}

// Nearest returns the candidate that name most plausibly misspells, or "".
func Nearest(name string, candidates []string) string {
	best := ""
	bestDistance := -1
	lower := strings.ToLower(name)
	for _, c := range candidates {
		d := distance(lower, strings.ToLower(c))
		limit := max(len(name), len(c)) / 3
		if d > max(limit, 1) {
			continue
		}
		if bestDistance < 0 || d < bestDistance {
			best = c
			bestDistance = d
		}
	}
	return best
}

// distance counts the insertions, deletions, replacements and swaps of
// neighbours that turn a into b (optimal string alignment).
func distance(a, b string) int {
	if len(a) > 64 || len(b) > 64 {
		return max(len(a), len(b)) // no field name is that long
	}
	// Only the last two rows of the distance matrix are needed: prev, and the row before it.
	before := make([]int, len(b)+1)
	prev := make([]int, len(b)+1)
	for j := range prev {
		prev[j] = j
	}
	for i := 1; i <= len(a); i++ {
		row := make([]int, len(b)+1)
		row[0] = i
		for j := 1; j <= len(b); j++ {
			cost := 1
			if a[i-1] == b[j-1] {
				cost = 0
			}
			row[j] = min(prev[j]+1, row[j-1]+1, prev[j-1]+cost)
			if i == 1 || j == 1 {
				continue
			}
			swapped := a[i-1] == b[j-2] && a[i-2] == b[j-1]
			if swapped {
				row[j] = min(row[j], before[j-2]+1)
			}
		}
		before = prev
		prev = row
	}
	return prev[len(b)]
}

// foreignFields maps field names of other tools and kinds to the equivalent path here, relative to the
// struct in which users usually write them.
var foreignFields = map[string]string{
	"environment": "env", "entrypoint": "command", "cmd": "args",
	"env_file": "envFrom", "healthcheck": "livenessProbe", "cap_add": "securityContext.capabilities.add",
	"cap_drop": "securityContext.capabilities.drop", "mem_limit": "resources.limits.memory", "cpus": "resources.limits.cpu",
	"user": "securityContext.runAsUser", "network_mode": "hostNetwork", "restart": "restartPolicy",
	"memory": "resources.limits.memory", "cpu": "resources.limits.cpu", "pullpolicy": "imagePullPolicy",
	"pvc": "persistentVolumeClaim", "targetport": "containerPort", "storage": "resources.requests.storage",
}

// advise suggests a replacement for an unknown key: a similarly spelled field of this struct, or
// the place where the field belongs.
func (c *checker) advise(m member, t reflect.Type, path string) (suggestion string, hint shellword.Remedy) {
	names := fieldsOf(t).names
	near := Nearest(m.name, names)
	if near != "" && distance(strings.ToLower(near), strings.ToLower(m.name)) <= 1 {
		return near, ""
	}
	if word, ok := foreignFields[strings.ToLower(m.name)]; ok && hasField(t, word) {
		return "", shellword.Remedyf("here it is %q", word)
	}
	if longer := longerFieldName(m, t); longer != "" {
		return longer, ""
	}
	if place, ok := c.findElsewhere(m, path, 0); ok {
		return "", place
	}
	if near != "" {
		return near, ""
	}
	if place, ok := c.findElsewhere(m, path, 1); ok {
		return "", place
	}
	if len(names) > 12 {
		return "", shellword.Remedyf("remove it; see %s for the fields of %s", c.reference(), cmp.Or(path, c.key.Kind, "this file"))
	}
	return "", shellword.Remedyf("remove it, or write one of %s", strings.Join(names, ", "))
}

// reference returns the page that lists the fields of the document.
func (c *checker) reference() string {
	if documented, ok := reflect.TypeAssert[Documented](reflect.Zero(c.root)); ok {
		return documented.Reference()
	}
	return "the API reference"
}

// hasField reports whether a struct has the first step of a path.
func hasField(t reflect.Type, path string) bool {
	first, _, _ := strings.Cut(path, ".")
	_, ok := fieldsOf(t).byName[first]
	return ok
}

// longerFieldName returns the only field that starts or ends with the key and accepts its value:
// initialDelaySeconds for initialDelay, secretName for name.
func longerFieldName(m member, t reflect.Type) string {
	if len(m.name) < 4 {
		return ""
	}
	last := strings.ToUpper(m.name[:1]) + m.name[1:]
	known := fieldsOf(t)
	var found []string
	for _, c := range known.names {
		longer := strings.HasPrefix(strings.ToLower(c), strings.ToLower(m.name)) || strings.HasSuffix(c, last)
		if longer && accepts(known.byName[c].Type, m.value) {
			found = append(found, c)
		}
	}
	if len(found) != 1 {
		return ""
	}
	return found[0]
}

// findElsewhere searches the object's type for another field that accepts the value and whose name is
// within maxDistance edits of the key. It returns a hint that names the field's place.
func (c *checker) findElsewhere(m member, path string, maxDistance int) (shellword.Remedy, bool) {
	return c.search(path, func(name string) bool {
		return distance(strings.ToLower(name), strings.ToLower(m.name)) <= maxDistance
	}, m)
}

// A place is the location of a field in a kind's type.
type place struct {
	// steps is the path of the struct that has the field. The step into a list's item is "[]".
	steps []string
	// name is the JSON name of the field.
	name string
	// required is set if every step is a required field.
	required bool
}

// search returns a hint naming the matching field nearest to path. Fields with required parents win
// ties.
func (c *checker) search(path string, fits func(name string) bool, m member) (shellword.Remedy, bool) {
	var found []place
	collect(c.root, nil, true, map[reflect.Type]bool{}, func(p place, t reflect.Type) {
		if fits(p.name) && accepts(t, m.value) {
			p.steps = slices.Clone(p.steps)
			found = append(found, p)
		}
	})
	from := generalize(pathSteps(path))
	found = slices.DeleteFunc(found, func(p place) bool { return slices.Equal(p.steps, from) })
	if len(found) == 0 {
		return "", false
	}
	best := slices.MinFunc(found, func(a, b place) int {
		return cmp.Or(
			cmp.Compare(treeDistance(from, a.steps), treeDistance(from, b.steps)),
			cmp.Compare(trueFirst(a.required), trueFirst(b.required)),
			cmp.Compare(len(a.steps), len(b.steps)),
		)
	})
	where := shellword.Remedyf("the top level")
	if len(best.steps) > 0 {
		dotted := strings.Join(best.steps, ".")
		where = shellword.Remedyf("%q", strings.ReplaceAll(dotted, ".[]", "[]"))
	}
	if best.name != m.name {
		return shellword.Remedyf("the field is %q, and it belongs in %s", best.name, where), true
	}
	return shellword.Remedyf("it belongs in %s", where), true
}

// collect visits every field below a struct. It does not recurse into a type from within itself,
// and skips fields that users do not write, such as status. steps and required describe the struct, as
// in a [place]. inside contains the types that enclose the struct.
func collect(t reflect.Type, steps []string, required bool, inside map[reflect.Type]bool, visit func(place, reflect.Type)) {
	t = deref(t)
	for t.Kind() == reflect.Slice && t.Elem().Kind() != reflect.Uint8 {
		steps = append(steps, "[]")
		t = deref(t.Elem())
	}
	if t.Kind() != reflect.Struct || isUnmarshaler(t) {
		return
	}
	if inside[t] || len(steps) > 8 {
		return
	}

	inside[t] = true
	defer delete(inside, t)
	known := fieldsOf(t)
	for _, name := range known.names {
		f := known.byName[name]
		visit(place{steps, name, required}, f.Type)
		isStatus := len(steps) == 0 && name == "status"
		if isStatus || name == "managedFields" || name == "ephemeralContainers" {
			continue
		}
		alwaysWritten := name == "metadata" || name == "spec"
		omitEmpty := strings.Contains(f.Tag.Get("json"), "omitempty")
		fieldRequired := alwaysWritten || !omitEmpty
		fieldSteps := append(slices.Clone(steps), name)
		collect(f.Type, fieldSteps, required && fieldRequired, inside, visit)
	}
}

// accepts reports whether a field of type t can store a value of this shape.
func accepts(t reflect.Type, v *value) bool {
	t = deref(t)
	switch {
	case v.isNull():
		return true
	case isUnmarshaler(t):
		return v.shape == scalar
	}
	switch t.Kind() {
	case reflect.Struct, reflect.Map:
		return v.shape == mapping
	case reflect.Slice:
		return v.shape == sequence
	default:
		return v.shape == scalar
	}
}

// generalize replaces indexes by "[]".
func generalize(steps []string) []string {
	general := slices.Clone(steps)
	for i, s := range general {
		if s != "" && strings.Trim(s, "0123456789") == "" {
			general[i] = "[]"
		}
	}
	return general
}

// treeDistance counts the steps up and down from one struct to another.
func treeDistance(a, b []string) int {
	a = slices.DeleteFunc(slices.Clone(a), isItem)
	b = slices.DeleteFunc(slices.Clone(b), isItem)
	common := 0
	for common < min(len(a), len(b)) && a[common] == b[common] {
		common++
	}
	return len(a) + len(b) - 2*common
}

func isItem(step string) bool { return step == "[]" }

// trueFirst is a sort key that orders true before false.
func trueFirst(first bool) int {
	if first {
		return 0
	}
	return 1
}
