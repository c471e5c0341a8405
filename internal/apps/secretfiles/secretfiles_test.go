package secretfiles

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/kustomize"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestWarnings(t *testing.T) {
	secret := func(name string) string {
		return "apiVersion: v1\nkind: Secret\nmetadata: {name: " + name + "}\nstringData: {password: hunter2}\n"
	}
	dir := t.TempDir()
	for name, text := range map[string]string{
		"plain.yaml":       secret("plain"),
		"private.yaml":     secret("private"),
		"closed/open.yaml": secret("open"),
		"empty.yaml":       "apiVersion: v1\nkind: Secret\nmetadata: {name: empty}\n",
		"config.yaml":      "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config}\ndata: {a: b}\n",

		"shop/kustomization.yaml":      "resources: [secret.yaml, base]\nsecretGenerator: [{name: env, envs: [a.env]}]\nconfigMapGenerator: [{name: m, envs: [b.env]}]\n",
		"shop/secret.yaml":             secret("listed"),
		"shop/a.env":                   "A=hunter2\n",
		"shop/b.env":                   "B=public\n",
		"shop/base/kustomization.yaml": "secretGenerator: [{name: literal, literals: [A=hunter2], files: [key=tls.key]}]\n",
		"shop/base/tls.key":            "hunter2\n",
	} {
		path := filepath.Join(dir, name)
		testkit.Must(t, os.MkdirAll(filepath.Dir(path), 0o755))
		testkit.WriteFile(t, path, text)
		testkit.Must(t, os.Chmod(path, 0o644))
	}
	for name, mode := range map[string]os.FileMode{"..": 0o755, ".": 0o755, "shop": 0o755, "shop/base": 0o755, "closed": 0o750, "private.yaml": 0o640} {
		testkit.Must(t, os.Chmod(filepath.Join(dir, name), mode))
	}
	if !isWorldReadable(filepath.Join(dir, "config.yaml")) {
		testenv.Lack(t, "public-tmpdir", errors.New("other users cannot reach the temporary directory"))
	}

	set, _, err := manifestdir.Read(manifestdir.ReadConfig{Dir: dir, Recursive: true, Parser: apikinds.NewParser(), Kustomize: kustomize.Build})
	if err != nil || len(set.Problems) > 0 {
		t.Fatal(err, set.Problems)
	}
	var got []string
	for _, w := range new(Checker).Warnings(t.Context(), dir, set.Documents) {
		got = append(got, w.File)
	}
	want := []string{"plain.yaml", "shop/a.env", "shop/base/kustomization.yaml", "shop/base/tls.key", "shop/secret.yaml"}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("(-got +want):\n%s", diff)
	}
}
