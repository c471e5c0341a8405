package podadmit

import (
	"fmt"
	"reflect"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// A FieldError names an unsupported field.
type FieldError struct {
	Path, Why string

	name string // of the item at Path, or ""
}

func (e *FieldError) Error() string {
	if e.name != "" {
		return fmt.Sprintf("%s (%s): %s", e.Path, e.name, e.Why)
	}
	return e.Path + ": " + e.Why
}

// scalarTypes are the struct types that are treated as scalars.
var scalarTypes = map[reflect.Type]bool{
	reflect.TypeFor[resource.Quantity]():  true,
	reflect.TypeFor[intstr.IntOrString](): true,
	reflect.TypeFor[metav1.Time]():        true,
}

var containerTypes = map[reflect.Type]bool{
	reflect.TypeFor[v1.Container]():                true,
	reflect.TypeFor[v1.EphemeralContainerCommon](): true,
}

// unsupportedField returns the first unsupported field that is set, or nil.
func unsupportedField(spec *v1.PodSpec) *FieldError {
	return walk(reflect.ValueOf(spec).Elem(), "spec", "")
}

// walk checks the fields of a struct. path is the struct's field path for messages, key its prefix
// in the fields table.
func walk(s reflect.Value, path, key string) *FieldError {
	for i := range s.NumField() {
		field := s.Type().Field(i)
		value := s.Field(i)
		name := jsonName(field)
		if value.IsZero() {
			continue
		}
		if name == "" { // embedded
			if err := walk(value, path, keyOf(value.Type(), key)); err != nil {
				return err
			}
			continue
		}
		if err := check(value, path+"."+name, join(key, name)); err != nil {
			return err
		}
	}
	return nil
}

// check checks one field that is set.
func check(value reflect.Value, path, key string) *FieldError {
	r, ok := fields[key]
	if !ok {
		return &FieldError{Path: path, Why: "this version does not know it"}
	}
	if r.unsupported {
		return &FieldError{Path: path, Why: "this version does not support it"}
	}
	if err := unknownValue(value.Interface(), path, key); err != nil {
		return err
	}
	if r.whole {
		return nil
	}
	return descend(value, path, key)
}

// descend checks the structs nested in a field.
func descend(value reflect.Value, path, key string) *FieldError {
	switch value.Kind() {
	case reflect.Pointer:
		return descend(value.Elem(), path, key)
	case reflect.Slice:
		if !isStruct(value.Type().Elem()) {
			return nil
		}
		for i := range value.Len() {
			if err := walk(value.Index(i), fmt.Sprintf("%s[%d]", path, i), keyOf(value.Type().Elem(), key)); err != nil {
				return err
			}
		}
		return nil
	case reflect.Struct:
		if !isStruct(value.Type()) {
			return nil
		}
		return walk(value, path, keyOf(value.Type(), key))
	default:
		return nil
	}
}

// keyOf returns the table prefix for a struct of type t found at key. All containers share one
// prefix, and so do all hooks.
func keyOf(t reflect.Type, key string) string {
	switch {
	case containerTypes[t]:
		return "container"
	case t == reflect.TypeFor[v1.LifecycleHandler]():
		return "hook"
	default:
		return key
	}
}

func isStruct(t reflect.Type) bool { return t.Kind() == reflect.Struct && !scalarTypes[t] }

func jsonName(f reflect.StructField) string {
	name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
	return name
}

func join(key, name string) string {
	if key == "" {
		return name
	}
	return key + "." + name
}
