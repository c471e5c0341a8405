package helmchart

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const header = "apiVersion: helm.cattle.io/v1\nkind: HelmChart\nmetadata: {name: shop, namespace: kube-system}\nspec:\n"

// parser accepts custom resources, as the node's does.
var parser = manifest.New().WithAllKinds([]manifest.Kind{})

func parse(t *testing.T, text string) []manifest.Document {
	t.Helper()
	r := parser.Parse("a.yaml", []byte(text))
	if len(r.Problems) > 0 {
		t.Fatal(r.Problems)
	}
	return r.Documents
}

// chartContent returns the field with an archive of one file, which declares one size in MiB and has another.
func chartContent(t *testing.T, declared int64, actual int) string {
	t.Helper()
	compress := func(data []byte) []byte {
		var out bytes.Buffer
		w := gzip.NewWriter(&out)
		_, err := w.Write(data)
		testkit.Must(t, errors.Join(err, w.Close()))
		return out.Bytes()
	}
	var head bytes.Buffer
	testkit.Must(t, tar.NewWriter(&head).WriteHeader(&tar.Header{Name: "shop/Chart.yaml", Size: declared << 20}))
	archive := append(compress(head.Bytes()), bytes.Repeat(compress(make([]byte, 1<<20)), actual)...)
	return "  chartContent: " + base64.StdEncoding.EncodeToString(archive) + "\n"
}

func TestCheck(t *testing.T) {
	const oci = "  chart: oci://registry.example/shop\n"
	for name, test := range map[string]struct{ spec, want string }{
		"a repository":                       {"  chart: shop\n  repo: https://charts.example\n  version: 1.2.3\n", ""},
		"a registry":                         {oci + "  set: {a: 1, b: true, c: text}\n  values: {d: [1]}\n  failurePolicy: abort\n", ""},
		"a misspelled field":                 {oci + "  valueContent: ''\n", `a.yaml:6: spec.valueContent: unknown field; did you mean "valuesContent"?`},
		"a number for a version":             {oci + "  version: 1.10\n", `a.yaml:6: spec.version: expected a string, got the number 1.10`},
		"the values of k3s":                  {oci + "  failurePolicy: reinstall\n  driver: configmap\n  serverSide: auto\n  forceConflicts: true\n  valuesSecrets: [{name: a}]\n", ""},
		"an unknown policy":                  {oci + "  failurePolicy: again\n", `a.yaml:6: spec.failurePolicy: unsupported value "again"`},
		"an encrypted value":                 {oci + "  set: {a: 'ENC[AES256_GCM,data:aGk=,iv:aXY=,tag:dGFn,type:str]'}\n", "a.yaml:4: spec: has values that SOPS has encrypted"},
		"an encrypted file":                  {oci + "  valuesContent: ENC[AES256_GCM,data:aGk=,iv:aXY=,tag:dGFn,type:str]\nsops: {}\n", "a.yaml:4: spec: has values that SOPS has encrypted"},
		"Helm 2":                             {oci + "  helmVersion: v2\n", "a.yaml:6: spec.helmVersion: Helm 2"},
		"the stable repository":              {"  chart: stable/shop\n", ""},
		"a directory":                        {"  chart: ../charts/shop\n  valuesFiles: [values.yaml]\n", ""},
		"a directory with a version":         {"  chart: ./shop\n  version: 1.0.0\n", "a.yaml:6: spec.version: a chart in a directory"},
		"an absolute directory":              {"  chart: /srv/shop\n", "a.yaml:4: spec.repo: required"},
		"an absolute values file":            {oci + "  valuesFiles: [/srv/values.yaml]\n", "a.yaml:6: spec.valuesFiles: it has an absolute path"},
		"no repository":                      {"  chart: bitnami/shop\n", "a.yaml:4: spec.repo: required"},
		"a password in the repository's URL": {"  chart: shop\n  repo: https://ann:secret@charts.example\n", ""},
		"a password in the chart's URL":      {"  chart: https://ann:secret@charts.example/shop.tgz\n", "a.yaml:5: spec.chart: the URL contains credentials"},
		"a static chart of k3s":              {"  chart: https://%{KUBERNETES_API}%/static/charts/a.tgz\n", "a.yaml:5: spec.chart: the API server serves no static charts"},
		"invalid values":                     {oci + "  valuesContent: |\n    a: b\n    \tc: secret\n", "a.yaml:6: spec.valuesContent: not valid YAML: line 2"},
		"values that are a list":             {oci + "  valuesContent: '[secret]'\n", "a.yaml:6: spec.valuesContent: not a mapping"},
		"too many values":                    {oci + "  valuesContent: 'a: [" + strings.Repeat("1,", 100_000) + "]'\n", "a.yaml:6: spec.valuesContent: it has more than 100000 entries; move bulk data"},
		"several documents":                  {oci + `  valuesContent: "---\na: b\n---\n--- # c\nd: e"`, ""},
		"an invalid second document":         {oci + `  valuesContent: "a: b\n---\nc: *secret"`, "a.yaml:6: spec.valuesContent: document 2: not valid YAML"},
		"a value after a separator":          {oci + `  valuesContent: "a: b\n--- secret"`, "a.yaml:6: spec.valuesContent: only a comment may follow"},
		"a fraction":                         {oci + "  set: {image.tag: 1.10}\n", "a.yaml:6: spec.set[image.tag]: a number with a fraction"},
		"no archive":                         {"  chartContent: c2hvcA==\n", "a.yaml:5: spec.chartContent: not a gzip archive"},
		"a damaged archive":                  {chartContent(t, 2, 1), "a.yaml:5: spec.chartContent: the archive is damaged: unexpected EOF"},
		"a large sparse file":                {chartContent(t, 1<<10, 0), "a.yaml:5: spec.chartContent: the chart is larger than 100 MiB unpacked"},
		"a large archive":                    {chartContent(t, 100, 100), "a.yaml:5: spec.chartContent: the chart is larger than 100 MiB unpacked; list its large files in .helmignore"},
		"a timeout without unit":             {oci + "  timeout: 300\n", "a.yaml:6: spec.timeout: expected a duration"},
	} {
		t.Run(name, func(t *testing.T) {
			var got string
			for _, p := range Check(parse(t, header+test.spec)[0]) {
				got += strings.Replace(p.String(), "HelmChart kube-system/shop: ", "", 1)
			}
			if !strings.HasPrefix(got, test.want) || (test.want == "" && got != "") || strings.Contains(got, "secret") {
				t.Errorf("got %q, want %q and no secret", got, test.want)
			}
		})
	}
}

func TestDocumentsAreJoined(t *testing.T) {
	const spec = "  chart: oci://registry.example/shop\n  targetNamespace: shop\n"
	config := strings.Replace(header, "HelmChart", "HelmChartConfig", 1) + "  valuesContent: 'a: b'\n"
	elsewhere := strings.NewReplacer("kube-system", "default")
	set := newChartSet(parse(t, strings.Join([]string{header + spec, config, elsewhere.Replace(header) + spec, elsewhere.Replace(config)}, "---\n")))
	if len(set.charts) != 1 || len(set.problems) != 1 || len(set.warnings) != 1 {
		t.Fatalf("got %+v, want one chart, a duplicate and a configuration without effect", set)
	}
	for release, c := range set.charts {
		if release.String() != "shop/shop" || c.config.ValuesContent != "a: b" {
			t.Errorf("got release %s with %+v", release, c.config)
		}
	}
}

// A release whose digest changes is upgraded, so a new version of Holdfast must compute the same one.
func TestDigestIsStable(t *testing.T) {
	c := newChart(parse(t, header+"  chart: shop\n  repo: https://charts.example\n  timeout: 90s\n  set: {a: 1}\n  valuesContent: 'a: b'\n")[0])
	got, err := json.Marshal(c.identity())
	const want = `[{"chart":"shop","repo":"https://charts.example","timeout":"1m30s","valuesContent":"a: b","set":{"a":1}},{},"",true]`
	if string(got) != want {
		t.Errorf("got %s, %v\nwant %s", got, err, want)
	}
}

func TestSetKeepsStringsOffTheCommandLine(t *testing.T) {
	w := workspace{dir: t.TempDir()}
	got := w.valueFlags(values{}, map[string]any{"a": int64(1), "b": "true", "c": `one\,two`, "d": "{x,y}", "e": nil})
	file := w.dir + "/input-1"
	want := []string{"--set=a=1", "--set=b=true", "--set-file=c=" + file, "--set-string=d={x,y}", "--set=e=null"}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("flags (-got +want):\n%s", diff)
	}
	if data, err := os.ReadFile(file); string(data) != "one,two" {
		t.Errorf("got %q, %v", data, err)
	}
}

func FuzzCheck(f *testing.F) {
	f.Add("  chart: shop\n  repo: https://charts.example\n  set: {a: 1}\n  valuesContent: 'a: b'\n")
	f.Add("  chartContent: H4sIAAAAAAAAAwMAAAAAAAAAAAA=\n  valuesSecrets: [{name: a}]\n")
	f.Fuzz(func(t *testing.T, spec string) {
		for _, p := range CheckSet(parser.Parse("a.yaml", []byte(header+spec)).Documents) {
			if p.Line == 0 || p.Message == "" {
				t.Errorf("a problem without a line or a message: %+v", p)
			}
		}
	})
}
