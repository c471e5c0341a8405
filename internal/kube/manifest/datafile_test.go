package manifest

import (
	"strings"
	"testing"
)

func TestIsForeign(t *testing.T) {
	for text, want := range map[string]bool{
		"{\n\t\"extends\": [\"config:base\"]\n}": true,
		"apiVersion: v2\nname: chart":            true,
		"kind: DaemonSet\nimage: {tag: x}":       true,
		"%YAML 1.1\n---\na: b":                   true,
		"a: &x b\n---\nc: *x":                    true,
		`{"url": "https:\/\/example.test"}`:      true,
		`["\ud83d\ude00"]`:                       true,
		`{"a": 1,} # YAML allows both`:           true,
		"password: !vault x\nb: .nan":            true,
		"a: b\n---\napiVersion: v1\nkind: [":     false,
		`{"kind": "Pod", "spec": {"a": "\/"}}`:   false,
		"- hosts: all":                           true,
		"apiVersion: v1\nknd: Pod\nmetadata: {}": false,
		"a: b\n---\nKind: Pod\nspec: {}":         false,
		"- {apiVersion: v1, kind: Pod}":          false,
		"apiVersion: v1":                         false,
		"services: {web: {image: web}}":          false,
		"a: [":                                   false,
		"":                                       false,
	} {
		if got := IsForeign("a.yaml", []byte(text)); got != want {
			t.Errorf("%q: got %t, want %t", text, got, want)
		}
	}
}

func TestIsForeignJSON(t *testing.T) {
	for text, want := range map[string]bool{
		"{\n  // less noise\n  \"logging\": {\"level\": \"info\"}\n}": true,
		"// settings: see the manual\n{\"a\": 1}":                     true,
		"/* one\n * two */\n[1, 2,]":                                  true,
		"{\"a\": 1}\n{\"a\": 2}":                                      true,
		`{"kind": "build", "cut": [`:                                  true,
		"{\n  // web\n  \"apiVersion\": \"v1\", \"kind\": \"Pod\"\n}": false,
		"// web\n{\"apiVersion\": \"v1\", \"kind\": \"Pod\"":          false,
		`{"kind": "Pod", "spec": {},}`:                                false,
	} {
		if got := IsForeign("a.json", []byte(text)); got != want {
			t.Errorf("%q: got %t, want %t", text, got, want)
		}
	}
}

func TestLargeDataFileIsNotParsed(t *testing.T) {
	rows := strings.Repeat(`{"kind": "a", "at": [1, 2]},`, largeFile/10)
	data := []byte("[" + rows + "{}]")
	p := New()
	var r Result
	var foreign bool
	allocations := testing.AllocsPerRun(1, func() { r, foreign = p.Parse("a.json", data), IsForeign("a.json", data) })
	if !foreign || len(r.Problems) != 1 || allocations > 20 {
		t.Errorf("got foreign: %t and %v with %v allocations, want a foreign file with one problem and no tree", foreign, r.Problems, allocations)
	}

	large := "kind: ConfigMap\nmetadata: {name: a}\ndata: {rows: '" + rows + "'}\napiVersion: v1\n"
	if r := p.Parse("a.yaml", []byte(large)); len(r.Documents) != 1 || IsForeign("a.yaml", []byte(large)) {
		t.Errorf("a large manifest is not read: %v", r.Problems)
	}
}

func TestLargeValuesWithObjectsAreNotParsed(t *testing.T) {
	rows := "rows:\n" + strings.Repeat("- a\n", largeFile)
	for text, want := range map[string]bool{
		"# values\nextra:\n- apiVersion: v1\n  kind: Secret\n":   true,
		"extra:\n  apiVersion: v1\n  kind: Secret\n--- # more\n": true,
		"apiVersion: v1\n kind: Secret\n":                        false,
		"a: b\n---\nKind : Secret\napiversion : v1\n":            false,
		"'apiVersion': v1\n'kind': Secret\n":                     false,
		"a: b\n---\n  apiVersion: v1\n  kind: Secret\n---\n":     false,
		"a: b\n--- {apiVersion: v1, kind: Secret}\n---\n":        false,
		"- apiVersion: v1\n  kind: Secret\n---\n":                false,
	} {
		if got := isLargeDataFile([]byte(text + rows)); got != want {
			t.Errorf("%q: got %t, want %t", text, got, want)
		}
	}
}
