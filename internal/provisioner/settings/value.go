package settings

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/diskselector"
)

// A value is a part of the configuration as it was written, with the type of the field that it sets.
type value struct {
	path string
	tree any
	typ  reflect.Type
}

// children returns the values directly inside v, and the keys that set no field of their own.
func (v value) children() (children []value, ignored []ignoredKey) {
	list, _ := v.tree.([]any)
	object, _ := v.tree.(map[string]any)
	keys := slices.Sorted(maps.Keys(object))
	switch t := indirect(v.typ); t.Kind() {
	case reflect.Slice:
		for i, item := range list {
			children = append(children, value{fmt.Sprintf("%s[%d]", v.path, i), item, t.Elem()})
		}
	case reflect.Map:
		for _, key := range keys {
			children = append(children, value{v.path + "." + key, object[key], t.Elem()})
		}
	case reflect.Struct:
		spellings := map[string]string{} // by field
		for _, key := range keys {
			field, warning := lookup(t, key)
			if warning != "" {
				ignored = append(ignored, ignoredKey{v.path, key, warning})
				continue
			}
			if other, ok := spellings[field.Name]; ok {
				ignored = append(ignored, ignoredKey{v.path, other, fmt.Sprintf("%q and %q are the same key; remove one", other, key)})
			}
			if diskselector.IsEmpty(object[key]) && t == reflect.TypeFor[diskselector.Selector]() {
				const message = diskselector.EmptyKeyEffect + "; set a value, or remove the key"
				ignored = append(ignored, ignoredKey{path: v.path + "." + key, message: message})
			}
			spellings[field.Name] = key
			children = append(children, value{v.path + "." + key, object[key], field.Type})
		}
	default: // a scalar
	}
	return children, ignored
}

// ignoredKeys returns the keys below v that set no field of their own.
func (v value) ignoredKeys() []ignoredKey {
	children, ignored := v.children()
	for _, child := range children {
		ignored = append(ignored, child.ignoredKeys()...)
	}
	return ignored
}

// explain returns an error that names the invalid parts of v, whose decoding has failed with err. The decoder's
// own errors name neither the class nor, for a duration or a size, the key.
func (v value) explain(err error) error {
	if v.tree != nil {
		if located := v.check(); located != nil {
			return located
		}
	}
	return fmt.Errorf("%s: %w", v.path, err)
}

// check returns an error for each innermost part of v that cannot be decoded.
func (v value) check() error {
	text, err := json.Marshal(v.tree)
	if err != nil {
		return fmt.Errorf("%s: %w", v.path, err)
	}
	if yaml.Unmarshal(text, reflect.New(v.typ).Interface()) == nil {
		return nil
	}

	var errs []error
	children, _ := v.children()
	for _, child := range children {
		errs = append(errs, child.check())
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return fmt.Errorf("%s: want %s, got %s", v.path, describe(indirect(v.typ)), text)
}

// describe returns what a user must write for a field of type t.
func describe(t reflect.Type) string {
	switch {
	case t == reflect.TypeFor[metav1.Duration]():
		return "a duration, such as 90s, 5m or 48h"
	case t == reflect.TypeFor[resource.Quantity]():
		return "a size, such as 100Gi"
	case t.Kind() == reflect.Bool:
		return "true or false"
	case t.Kind() == reflect.String:
		return "a string"
	case t.Kind() == reflect.Slice:
		return "a list"
	case t.Kind() == reflect.Map, t.Kind() == reflect.Struct:
		return "a map"
	default:
		return "a whole number"
	}
}

func indirect(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}
