package clusterexport

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"errors"
	"flag"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/helmrecord"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// TestConvert compares the export of each testdata/NAME.yaml, and its notes, with NAME.golden.
func TestConvert(t *testing.T) {
	for _, name := range []string{"volumes", "workloads"} {
		t.Run(name, func(t *testing.T) {
			input, err := os.ReadFile(filepath.Join("testdata", name+".yaml"))
			testkit.Must(t, err)
			plan := planOf(t, sourceOf(t, string(input)))
			var got bytes.Buffer
			for _, note := range notes(plan) {
				got.WriteString("# " + note + "\n")
			}
			for _, f := range plan.Files {
				content, err := f.marshal()
				testkit.Must(t, err)
				got.Write(content)
			}
			golden := filepath.Join("testdata", name+".golden")
			if *update {
				testkit.Must(t, os.WriteFile(golden, got.Bytes(), 0o644))
			}
			want, err := os.ReadFile(golden)
			testkit.Must(t, err)
			equal(t, golden, got.String(), string(want))
		})
	}
}

func TestUntrustedReleasesAreExported(t *testing.T) {
	revision := func(name, release, label string) string {
		return "apiVersion: v1, kind: Secret, type: " + helmSecretType + ", metadata: {name: " + name + ", namespace: shop, labels: {owner: helm, name: " + release + ", " + label + ": x}}"
	}
	plan := planOf(t, sourceOf(t, documents(
		revision("owners", "web", "holdfast.dev/chart"),
		revision("users", "other", helmrecord.UntrustedLabel),
	)))
	var names []string
	for _, obj := range exported(t, plan) {
		names = append(names, obj.GetName())
	}
	equal(t, "Secrets", names, []string{"owners", "users"})
	untrusted := slices.DeleteFunc(notes(plan), func(line string) bool { return !strings.HasPrefix(line, topicUntrustedRelease.code) })
	equal(t, "notes", untrusted, []string{"UntrustedHelmRelease: Helm release shop/other"})
}

func TestHelmRelease(t *testing.T) {
	encode := base64.StdEncoding.EncodeToString
	export := func(status, release string) (*Plan, string) {
		plan := planOf(t, sourceOf(t, documents(`apiVersion: v1, kind: Secret, type: helm.sh/release.v1, data: {release: `+release+`},
  metadata: {name: web.v1, namespace: shop, labels: {name: web, status: `+status+`}}`)))
		return plan, field(exported(t, plan)[0], "data", "release")
	}

	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, err := io.WriteString(w, `{"apply_method":"ssa","config":{"id":9007199254740993}}`)
	testkit.Must(t, errors.Join(err, w.Close()))
	plan, release := export("deployed", encode([]byte(encode(compressed.Bytes()))))
	r, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, base64.NewDecoder(base64.StdEncoding, strings.NewReader(release))))
	testkit.Must(t, err)
	got, err := io.ReadAll(r)
	testkit.Must(t, err)
	equal(t, "revision", string(got), `{"apply_method":"csa","config":{"id":9007199254740993}}`+"\n")
	equal(t, "notes", notes(plan), []string{"HelmRelease: Helm release shop/web"})

	garbage := encode([]byte(encode([]byte("not compressed"))))
	plan, release = export("pending-upgrade", garbage)
	equal(t, "a damaged revision", release, garbage)
	equal(t, "notes", notes(plan), []string{
		"BusyHelmRelease: Helm release shop/web: pending-upgrade",
		"DamagedHelmRelease: Secret shop/web.v1: gzip: invalid header",
		"HelmRelease: Helm release shop/web",
	})
}
