package manifest

import (
	"runtime"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestLastNewline(t *testing.T) {
	const head = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata:\n  v: "
	for text, want := range map[string]struct{ kubectl, kubelet string }{
		"|\n    a\n    b":     {"a\nb\n", "a\nb"},
		"|\r\n    a\r\n    b": {"a\nb\n", "a\nb"},
		">\n    a\n    b":     {"a b\n", "a b"},
		"|+\n    a":           {"a\n", "a"},
		"|-\n    a":           {"a", "a"},
		"|\n    a\n":          {"a\n", "a\n"},
		"a":                   {"a", "a"},
	} {
		data := []byte(head + text)
		check := func(reader string, r Result, want string) {
			if len(r.Documents) != 1 {
				t.Fatalf("%q as %s: %v", text, reader, r.Problems)
			}
			if got := r.Documents[0].Object.(*corev1.ConfigMap).Data["v"]; got != want {
				t.Errorf("%q as %s: got %q, want %q", text, reader, got, want)
			}
		}
		check("a file", New().Parse("a.yaml", data), want.kubectl)
		check("a cluster's file", New().Lenient().Parse("a.yaml", data), want.kubelet)
		check("a response", New().ParseResponse("response", data), want.kubelet)
	}
}

func TestAliasesOfALongString(t *testing.T) {
	text := "a: &a " + strings.Repeat("x", 20<<10) + "\nb: [" + strings.Repeat("*a,", 1000) + "]\n"
	if problems := CheckSyntax("a.yaml", []byte(text)); len(problems) != 1 || !strings.Contains(problems[0].Message, "aliases") {
		t.Errorf("got %v, want the limit of aliases", problems)
	}
}

func TestAliasOfASequence(t *testing.T) {
	const text = `{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {
  initContainers: [{name: first, image: a, env: &env [{name: A}], args: [&arg b]}],
  containers: [{name: second, image: a, env: *env, args: [*arg]}]}}`
	r := New().Parse("a.yaml", []byte(text))
	if len(r.Documents) != 1 {
		t.Fatal(r.Problems)
	}
	if c := r.Documents[0].Object.(*corev1.Pod).Spec.Containers[0]; c.Env[0].Name != "A" || c.Args[0] != "b" {
		t.Errorf("got the variables %v and the arguments %q", c.Env, c.Args)
	}
}

func TestMemoryOfAList(t *testing.T) {
	const items, values = 100, 200
	item := "- {apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{name: c, image: a, args: [" + strings.Repeat("a,", values) + "]}]}}\n"
	data := []byte("apiVersion: v1\nkind: List\nitems:\n" + strings.Repeat(item, items))
	liveBytes := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	p := New()

	before := liveBytes()
	r := p.Parse("a.yaml", data)
	got := (liveBytes() - before) / (items * values)
	if len(r.Documents) != items || got > 150 {
		t.Errorf("got %d documents that keep %d bytes for each value, want %d and at most 150", len(r.Documents), got, items)
	}
}
