package settings

import (
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// A schema has the keywords of the chart's JSON schema that repeat rules of this package.
type schema struct {
	Properties map[string]*schema
	Items      *schema
	Enum       []string // null becomes ""
	Pattern    string
}

// TestChartSchema checks that the chart rejects the same choices, durations, sizes and paths as the provisioner.
func TestChartSchema(t *testing.T) {
	text, err := os.ReadFile("../../../deploy/charts/local-static-provisioner/values.schema.json")
	if err != nil {
		t.Fatal(err)
	}
	var chart schema
	if err := json.Unmarshal(text, &chart); err != nil {
		t.Fatal(err)
	}

	for _, list := range []struct {
		value, key string
		class      reflect.Type
	}{
		{"classes", "storageClassMap", reflect.TypeFor[Class]()},
		{"directoryClasses", "directoryClassMap", reflect.TypeFor[dirpool.Class]()},
	} {
		for field := range list.class.Fields() {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			parse := func(v any) error {
				class := map[string]any{"hostDir": "/a", "mountDir": "/a"}
				class[name] = v
				text, err := json.Marshal(map[string]any{"a": class})
				if err == nil {
					_, _, err = Parse(map[string]string{list.key: string(text)})
				}
				return err
			}
			var rule schema
			if r := chart.Properties[list.value].Items.Properties[name]; r != nil {
				rule = *r
			}
			if err := compareRule(rule, name, indirect(field.Type), parse); err != nil {
				t.Errorf("%s[].%s: %v", list.value, name, err)
			}
		}
	}
}

// compareRule returns an error if the schema of a field disagrees with parse, which validates a value of the field.
func compareRule(rule schema, name string, t reflect.Type, parse func(any) error) error {
	isChoice := func(t reflect.Type) bool { return t.Kind() == reflect.String && t != reflect.TypeFor[string]() }
	switch {
	case isChoice(t):
		return compareChoices(rule.Enum, parse("?"))
	case t.Kind() == reflect.Slice && isChoice(t.Elem()):
		if rule.Items == nil {
			return compareChoices(nil, parse([]string{"?"}))
		}
		return compareChoices(rule.Items.Enum, parse([]string{"?"}))
	case t == reflect.TypeFor[metav1.Duration]():
		return comparePattern(rule.Pattern, parse, "", "0", "5", "1h30m", "1.5h", "2days", "1d", "-1h")
	case t == reflect.TypeFor[resource.Quantity]():
		return comparePattern(rule.Pattern, parse, "", "100", "1.5Ti", "100G", "1e9", "100GB", "100 Gi", "-1Gi")
	case strings.HasSuffix(name, "Dir"), name == "adoptFrom":
		return comparePattern(rule.Pattern, parse, "/b", "b", "./b")
	default:
		return nil
	}
}

// compareChoices compares an enum with the choices that the error for the value "?" lists.
func compareChoices(enum []string, rejection error) error {
	_, listed, _ := strings.Cut(fmt.Sprint(rejection), `"?"`)
	choices := slices.DeleteFunc(regexp.MustCompile(`\w+`).FindAllString(listed, -1), func(word string) bool {
		return slices.Contains([]string{"is", "not", "one", "of", "want", "or"}, word)
	})
	enum = slices.DeleteFunc(slices.Clone(enum), func(choice string) bool { return choice == "" })
	if diff := cmp.Diff(enum, choices); diff != "" || len(choices) == 0 {
		return fmt.Errorf("choices (-chart +provisioner):\n%s", diff)
	}
	return nil
}

func comparePattern(pattern string, parse func(any) error, samples ...string) error {
	for _, sample := range samples {
		matches := regexp.MustCompile(pattern).MatchString(sample)
		if isValid := parse(sample) == nil; matches != isValid {
			return fmt.Errorf("%q: the chart accepts it: %t; the provisioner: %t", sample, matches, isValid)
		}
	}
	return nil
}
