package rejection

import (
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

func TestWithoutValues(t *testing.T) {
	path := field.NewPath("spec")
	env := []v1.EnvVar{{Name: "PASSWORD", Value: `hunter2}]": x`}}
	template := v1.PodSpec{Containers: []v1.Container{{Env: env}}}
	both := field.ErrorList{field.Invalid(path, template, "field is immutable"), field.Duplicate(path, env)}
	for message, want := range map[string]string{
		field.Invalid(path, template, "field is immutable").Error():     "spec: Invalid value: field is immutable",
		field.Invalid(path, "A_B", "must be lower case").Error():        `spec: Invalid value: "A_B": must be lower case`,
		field.Invalid(path, `{"a":"hunter2"}`, "wrong type").Error():    "spec: Invalid value: wrong type",
		field.Invalid(path, "map[a:hunter2\x00]", "wrong type").Error(): "spec: Invalid value: wrong type",
		`Invalid value: "map[a:hunter2`:                                 "Invalid value",
		both.ToAggregate().Error():                                      "[spec: Invalid value: field is immutable, spec: Duplicate value]",
		`Invalid value: {"env":[{"value":"hunter2`:                      "Invalid value",
		`Invalid value: {\"value\":\"hunter2\"}: field is immutable`:    "Invalid value: field is immutable",
		"Forbidden: pod updates may not change fields\n+ hunter2":       "Forbidden: pod updates may not change fields",
	} {
		if got := WithoutValues(message); got != want {
			t.Errorf("%s:\n got %s\nwant %s", message, got, want)
		}
	}
}

func FuzzWithoutValues(f *testing.F) {
	f.Add(`spec: Invalid value: {"a":[1]}: field is immutable`)
	f.Fuzz(func(t *testing.T, message string) {
		if got := WithoutValues(message); len(got) > len(message) || strings.Contains(got, "\n") {
			t.Errorf("got %q", got)
		}
	})
}
