package nodeconfig

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	yamlv3 "go.yaml.in/yaml/v3"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// unknownField returns the error for a key that is not among valid. The error suggests the key that was
// probably meant. prefix is the path of the key's section.
func unknownField(prefix, name string, valid []string) error {
	hint := "valid fields: " + strings.Join(valid, ", ")
	if near := suggest(name, valid); near != "" {
		hint = fmt.Sprintf("did you mean %q?", near)
	}
	return fmt.Errorf("unknown field %q (%s)", prefix+name, hint)
}

// suggest returns the valid key that name misspells or abbreviates, or "".
func suggest(name string, valid []string) string {
	if near := manifest.Nearest(name, valid); near != "" {
		return near
	}
	related := slices.DeleteFunc(slices.Clone(valid), func(key string) bool {
		a := strings.ToLower(name)
		b := strings.ToLower(key)
		sharesPrefix := strings.HasPrefix(a, b) || strings.HasPrefix(b, a)
		return len(a) < 3 || !sharesPrefix
	})
	if len(related) == 1 {
		return related[0]
	}
	return ""
}

// unknownTopField returns the error for an unknown top-level key. It also suggests keys that belong in
// the section kubelet.
func unknownTopField(name string) error {
	kubelet := jsonFields(reflect.TypeFor[KubeletSettings]())
	near := manifest.Nearest(name, slices.Concat(fileFields, kubelet))
	if near != "" && !slices.Contains(fileFields, near) {
		return fmt.Errorf("unknown field %q (did you mean %q in the section kubelet?)", name, near)
	}
	return unknownField("", name, fileFields)
}

// checkNested returns an error with a line number for each unknown key at any depth of a value of
// type t. Like the decoder, it ignores case.
func checkNested(value *yamlv3.Node, t reflect.Type, path string) []error {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	decodesItself := reflect.PointerTo(t).Implements(reflect.TypeFor[json.Unmarshaler]())
	if decodesItself {
		return nil
	}

	var errs []error
	switch {
	case value.Kind == yamlv3.SequenceNode && t.Kind() == reflect.Slice:
		for i, item := range value.Content {
			errs = append(errs, checkNested(item, t.Elem(), fmt.Sprintf("%s[%d]", path, i))...)
		}
	case value.Kind == yamlv3.MappingNode && t.Kind() == reflect.Map:
		for pair := range slices.Chunk(value.Content, 2) {
			errs = append(errs, checkNested(pair[1], t.Elem(), path+"."+pair[0].Value)...)
		}
	case value.Kind == yamlv3.MappingNode && t.Kind() == reflect.Struct:
		types := fieldTypes(t)
		names := slices.Sorted(maps.Keys(types))
		for pair := range slices.Chunk(value.Content, 2) {
			key := pair[0]
			i := slices.IndexFunc(names, func(name string) bool { return strings.EqualFold(name, key.Value) })
			if i >= 0 {
				errs = append(errs, checkNested(pair[1], types[names[i]], path+"."+names[i])...)
			} else if key.Tag != "!!merge" {
				err := fmt.Errorf("%s: %w", path, unknownField("", key.Value, names))
				errs = append(errs, atLine(key, err))
			}
		}
	}
	return errs
}

// fieldTypes returns the types of a struct's fields by JSON name.
func fieldTypes(t reflect.Type) map[string]reflect.Type {
	types := map[string]reflect.Type{}
	for field := range t.Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		isEmbeddedStruct := field.Anonymous && field.Type.Kind() == reflect.Struct
		switch {
		case name == "" && isEmbeddedStruct:
			maps.Copy(types, fieldTypes(field.Type))
		case name == "" && field.IsExported():
			types[field.Name] = field.Type
		case name != "" && name != "-":
			types[name] = field.Type
		}
	}
	return types
}

func atLine(node *yamlv3.Node, err error) error { return fmt.Errorf("line %d: %w", node.Line, err) }
