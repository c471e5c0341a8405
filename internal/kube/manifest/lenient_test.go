package manifest

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
)

func problemTexts(problems []Problem) []string {
	var texts []string
	for _, p := range problems {
		texts = append(texts, p.Summary())
	}
	return texts
}

func TestLenient(t *testing.T) {
	const head = "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec:\n  containers:\n  - name: c\n    image: a\n"
	for name, test := range map[string]struct {
		file, text string
		image      string // empty if the document is rejected
		ignored    []string
	}{
		"an unknown field": {"a.yaml", head + "colour: red\n", "a", []string{"a.yaml:8: Pod default/web: colour: ignored: unknown field"}},
		"a repeated key": {
			"a.yaml", head + "    image: b\n", "b", []string{"a.yaml:7: Pod default/web: spec.containers[0].image: ignored: duplicate key, written again at line 8"},
		},
		"a repeated name": {
			"a.yaml", head + "metadata: {name: db}\n", "a", []string{"a.yaml:3: Pod default/db: metadata: ignored: duplicate key, written again at line 8"},
		},
		"a field of a list": {
			"a.yaml", "{apiVersion: v1, kind: PodList, colour: red, items: [{metadata: {name: web}, spec: {containers: [{name: c, image: a}]}}]}",
			"a",
			[]string{"a.yaml:1: PodList: colour: ignored: unknown field"},
		},
		"YAML named as JSON":   {file: "a.json", text: head, image: "a"},
		"a late merge key":     {file: "a.yaml", text: head + "    <<: {image: b}\n", image: "b"},
		"a binary scalar":      {file: "a.yaml", text: strings.Replace(head, "image: a", "image: !!binary Yg==", 1), image: "b"},
		"a private tag":        {file: "a.yaml", text: strings.Replace(head, "image: a", "image: !x b", 1), image: "b"},
		"a null key":           {file: "a.yaml", text: head + "~: 1\n"},
		"the type in any case": {file: "a.yaml", text: strings.NewReplacer("apiVersion", "APIVERSION", "kind", "Kind").Replace(head), image: "a"},
		"a list as Talos serves it": {
			file: "a.yaml", text: "kind: PodList\nitems:\n- {kind: pod, metadata: {name: web}, spec: {containers: [{name: c, image: a}]}}\napiversion: v1\n", image: "a",
		},
		"a list with misspelled items": {file: "a.yaml", text: "apiVersion: v1\nkind: PodList\nitms: []\n"},
		"a wrong type":                 {file: "a.yaml", text: head + "    tty: 1\n"},
	} {
		t.Run(name, func(t *testing.T) {
			r := New().Lenient().Parse(test.file, []byte(test.text))
			image := ""
			var ignored []string
			for _, d := range r.Documents {
				image = d.Object.(*corev1.Pod).Spec.Containers[0].Image
				ignored = problemTexts(d.Ignored())
			}
			if image != test.image || (len(r.Problems) > 0) != (test.image == "") {
				t.Errorf("got the image %q and the problems %v, want %q", image, r.Problems, test.image)
			}
			if diff := cmp.Diff(ignored, test.ignored); diff != "" {
				t.Errorf("ignored (-got +want):\n%s", diff)
			}
		})
	}
}

// The old version is restored, as after a restart.
func TestCheckFields(t *testing.T) {
	const pod = "{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {containers: [%s]}}"
	p := New().Lenient()
	parse := func(containers string) Document {
		return p.Parse("a.yaml", []byte(strings.Replace(pod, "%s", containers, 1))).Documents[0]
	}
	for name, test := range map[string]struct {
		old, new string
		want     []string
	}{
		"a repeated key": {old: "{name: c, image: a}", new: "{name: c, image: a, image: b}"},
		"a moved field":  {old: "{name: c, image: a, x: 1}", new: "{name: d, image: a}, {name: c, image: a, x: 1}"},
		"a further field": {
			"{name: c, image: a, x: 1}", "{name: c, image: a, x: 1, z: 1}", []string{"a.yaml:1: Pod default/web: spec.containers[0].z: unknown field"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			old, err := p.Restore("a.yaml", 1, parse(test.old).Written)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(problemTexts(Edit{old, parse(test.new)}.CheckFields()), test.want); diff != "" {
				t.Errorf("-got +want:\n%s", diff)
			}
		})
	}
}
