package helmchart

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
)

// withConfig returns a HelmChart and its HelmChartConfig with further lines of their specs.
func withConfig(t *testing.T, spec, config string) chartSet {
	t.Helper()
	configHeader := strings.Replace(header, "HelmChart", "HelmChartConfig", 1)
	return newChartSet(parse(t, header+"  chart: oci://registry.example/shop\n  "+spec+"\n---\n"+configHeader+"  values: {}\n  "+config+"\n"))
}

func TestApplyFlags(t *testing.T) {
	const forced = "--server-side=true --force-conflicts"
	for _, test := range []struct{ spec, config, install, upgrade string }{
		{},
		{spec: "serverSide: auto", install: "--server-side=true", upgrade: "--server-side=auto"},
		{spec: "serverSide: 'true'", config: "serverSide: 'false'", install: "--server-side=false", upgrade: "--server-side=false"},
		{spec: "forceConflicts: true", install: forced, upgrade: forced},
		{spec: "forceConflicts: true", config: "forceConflicts: false"},
		{spec: "serverSide: 'false'", config: "forceConflicts: true", install: "--server-side=false", upgrade: "--server-side=false"},
	} {
		c := withConfig(t, test.spec, test.config).charts[types.NamespacedName{Namespace: "kube-system", Name: "shop"}]
		install := strings.Join(c.applyFlags(true), " ")
		upgrade := strings.Join(c.applyFlags(false), " ")
		if install != test.install || upgrade != test.upgrade {
			t.Errorf("%+v: got %q and %q", test, install, upgrade)
		}
	}
}

func TestWarnings(t *testing.T) {
	for _, test := range []struct{ spec, config, want string }{
		{spec: "failurePolicy: retry"},
		{spec: `set: {a: 'b\,c'}`},
		{spec: `set: {a: 'b\c'}`, want: "spec.set[a]"},
		{spec: "failurePolicy: reinstall", want: "spec.failurePolicy"},
		{config: "failurePolicy: reinstall", want: "spec.failurePolicy"},
		{spec: "driver: configmap", want: "spec.driver"},
		{spec: "valuesSecrets: [{name: a}]", want: "spec.valuesSecrets[0]"},
		{spec: "bootstrap: true", want: "spec.bootstrap"},
	} {
		set := withConfig(t, test.spec, test.config)
		var got string
		for _, warning := range set.warnings {
			got += warning.Field
		}
		if got != test.want || len(set.problems) > 0 {
			t.Errorf("%+v: got warnings for %q, and the problems %v", test, got, set.problems)
		}
	}

	orphan := newChartSet(parse(t, "apiVersion: helm.cattle.io/v1\nkind: HelmChartConfig\nmetadata: {name: traefik, namespace: kube-system}\nspec: {}\n"))
	if len(orphan.warnings) != 1 || !strings.Contains(string(orphan.warnings[0].Hint), traefikExample) {
		t.Errorf("a HelmChartConfig without a chart: got %v", orphan.warnings)
	}
}

func TestUnescape(t *testing.T) {
	for text, want := range map[string]string{`a,b`: `a,b`, `a\,b`: `a,b`, `a\\,b`: `a\,b`, `a\\\,b`: `a\,b`, `\{a\.b}`: `{a.b}`, `a\`: `a`} {
		if got := unescape(text); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

func TestOwnerOfClaim(t *testing.T) {
	of := func(release string) map[string]string {
		return map[string]string{"meta.helm.sh/release-name": release, "meta.helm.sh/release-namespace": "default"}
	}
	applied := map[string]string{applier.Label: applier.LabelValue}
	for name, test := range map[string]struct {
		meta metav1.ObjectMeta
		want string
	}{
		"created with kubectl":      {},
		"left by a removed release": {meta: metav1.ObjectMeta{Annotations: of("removed"), Labels: applied}},
		"of another release":        {metav1.ObjectMeta{Annotations: of("other")}, "release default/other"},
		"of a manifest":             {metav1.ObjectMeta{Labels: applied}, "the manifest directory"},
		"of an operator":            {metav1.ObjectMeta{OwnerReferences: []metav1.OwnerReference{{Kind: "Cluster", Name: "db"}}}, "Cluster db"},
	} {
		got := ownerOf(&test.meta, name == "of a manifest", name == "of another release")
		if got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
