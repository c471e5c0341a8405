package kustomize

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
)

func TestDeprecatedFieldsAreLoggedAndNotPrinted(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, files{
		"app/kustomization.yaml":      "bases: [base]\n",
		"app/base/kustomization.yaml": "resources: [a.yaml]\ncommonLabels: {team: web}\n",
		"app/base/a.yaml":             configMap("a", "1"),
	})

	stderr, err := os.Create(filepath.Join(t.TempDir(), "stderr"))
	if err != nil {
		t.Fatal(err)
	}
	defer stderr.Close()
	original := os.Stderr
	os.Stderr = stderr
	defer func() { os.Stderr = original }()

	var logged strings.Builder
	log := slog.New(slog.NewTextHandler(&logged, nil))
	set, _, err := manifestdir.Read(manifestdir.ReadConfig{Dir: dir, Recursive: true, Parser: manifest.New(), Kustomize: BuildWithLog(log)})
	if err != nil {
		t.Fatal(err)
	}

	if got := show(set); got != "a=1" {
		t.Fatalf("got the objects %q, want a=1", got)
	}
	if got := set.Documents[0].Meta().GetLabels()["team"]; got != "web" {
		t.Errorf("the label team is %q, want web", got)
	}
	for _, want := range []string{"'bases' is deprecated", "'commonLabels' is deprecated", "app/base/kustomization.yaml"} {
		if !strings.Contains(logged.String(), want) {
			t.Errorf("the log lacks %q:\n%s", want, &logged)
		}
	}

	if os.Stderr != stderr {
		t.Error("os.Stderr was not restored")
	}
	printed, err := os.ReadFile(stderr.Name())
	if err != nil {
		t.Fatal(err)
	}
	if len(printed) > 0 {
		t.Errorf("the build printed %q", printed)
	}
}
