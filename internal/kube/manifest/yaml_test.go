package manifest

import (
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
