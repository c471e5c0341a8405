package kustomize

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const secret = "apiVersion: v1\nkind: Secret\nmetadata:\n  name: db\nstringData:\n  password: hunter2\n"

func TestErrorsNameTheCause(t *testing.T) {
	const generator = "secretGenerator:\n- name: g\n"
	for _, tt := range []struct{ kustomization, file, want string }{
		{generator + "  literals:\n  - A=hunter2\n  - USER ann\n", "", "kustomization.yaml:5: secretGenerator[0].literals[1]: invalid literal; write NAME=VALUE"},
		{generator + "  literals: A=hunter2\n", "", "secretGenerator[0].literals: expected a list"},
		{generator + "\tliterals: [A=hunter2]\n", "", "not with a tab"},
		{generator + "  literal: [A=hunter2]\n", "", `did you mean "literals"?`},
		{generator + "  literals: [A=hunter2, A=b]\n", "", "the same key twice"},
		{generator + "  literals: [A=hunter2]\n  behavior: merge\n", "", "g does not exist"},
		{generator + "  files: [A=hunter2]\n", "", "kustomization.yaml:3: secretGenerator[0].files[0]: no such file"},
		{generator + "  envs: [f]\n", "A=b\nB: hunter2\n", "f: line 2: invalid variable"},
		{generator + "  envs: [f]\n", "A=\xfchunter2\n", "save the file as UTF-8"},
		{generator + "  files: [f]\n", "\x00GITCRYPT\x00abc", "git-crypt"},
		{"resources: [f]\nsecretGenerator: [{name: db, literals: [A=hunter2]}]\n", secret, "db exists"},
		{"resources: [f]\n", secret + "  a: *hunter2\n", "f:7"},
		{"resources: [f]\n", secret + "---\n" + secret, "Secret.v1.[noGrp]/db.[noNs] is defined twice"},
		{"resources: [f]\n", strings.Replace(secret, "name:", "nam:", 1), "f: an object has no metadata.name"},
		{"resources: [f]\n", secret + "  a: &x [*x]\n", "f:7: the alias refers"},
		{"patches:\n- patch: 'a: &x {b: *x}'\n", "", "kustomization.yaml:2: the alias refers"},
		{"transformers: [f]\n", "{apiVersion: builtin, kind: PatchTransformer, metadata: {name: p}, patch: 'a: &x [*x]'}", "f:1: the alias refers"},
		{"resources: [f]\n", secret + "  a: &x b & c\n  d: *x\n", "[]"},
		{"resources: [g]\n", "", "g does not exist"},
		{"patches: [{path: f}]\n", secret, "has no unique target"},
		{"patches: [{patch: 'a: hunter2'}]\n", "", "a patch is neither"},
		{"resources: [f]\npatches: [{target: {name: db}, patch: '- {op: add, path: /a/b, value: hunter2}'}]\n", secret, "/a/b does not exist"},
		{"kind: Kustomisation\nresources: [f]\n", secret, "kind should be Kustomization or Component"},
	} {
		got := fmt.Sprint(read(t, files{kustomization: tt.kustomization, "f": tt.file}).Problems)
		if !strings.Contains(got, tt.want) || strings.Contains(got, testkit.Marker) {
			t.Errorf("%s: got %s, want %q and no value", tt.kustomization, got, tt.want)
		}
	}
}

func TestErrorsQuoteNoSecret(t *testing.T) {
	patch := "patches:\n- patch: |\n    " + strings.ReplaceAll(secret, "\n", "\n    ") + "\n"
	for _, valid := range []files{
		{"a.yaml": secret},
		{"a.yaml": "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\nstringData: {\n  password: hunter2\n}\n"},
		{kustomization: "secretGenerator:\n- name: g\n  envs:\n  - a.env\n  literals:\n  - A=hunter2\n  - B=hunter2\n", "a.env": "C=hunter2\nD=hunter2\n"},
		{kustomization: listsA + patch, "a.yaml": secret},
		{kustomization: "generators: [a.yaml]\n", "a.yaml": "apiVersion: builtin\nkind: SecretGenerator\nmetadata: {name: g}\nliterals:\n- A=hunter2\n"},
	} {
		if problems := read(t, valid).Problems; len(problems) > 0 {
			t.Fatal(problems)
		}
		for name, text := range valid {
			for _, typo := range testkit.Typos(text) {
				broken := maps.Clone(valid)
				broken[name] = typo
				if got := fmt.Sprint(read(t, broken).Problems); strings.Contains(got, testkit.Marker) {
					t.Errorf("%q: got %s", typo, got)
				}
			}
		}
	}
}
