package helmchart

import (
	"strings"
	"testing"
)

func TestHasRange(t *testing.T) {
	for version, want := range map[string]bool{
		"": true, "1.2.3": false, "v1.2.3": false, "1.2.3-rc.1+a": false,
		"1.2.x": true, "1.2": true, "~1.2.3": true, ">=1.0.0 <2.0.0": true, "1.0.0 - 2.0.0": true, "*": true,
	} {
		if got := (&chartSpec{Chart: "oci://registry.example/shop", Version: version}).hasRange(); got != want {
			t.Errorf("%q: got %t, want %t", version, got, want)
		}
	}

	for _, test := range []struct {
		spec chartSpec
		want bool
	}{
		{chartSpec{Chart: "shop", Repo: "https://charts.example:8443"}, true},
		{chartSpec{Chart: "oci://registry.example:5000/shop"}, true},
		{chartSpec{Chart: "oci://registry.example/shop:1.2.3"}, false},
		{chartSpec{Chart: "shop@sha256:0123", Repo: "oci://registry.example"}, false},
		{chartSpec{Chart: "https://charts.example/shop.tgz"}, false},
		{chartSpec{Chart: "./shop", ChartContent: "H4sI"}, false},
	} {
		if got := test.spec.hasRange(); got != test.want {
			t.Errorf("%s without a version: got %t, want %t", test.spec.Chart, got, test.want)
		}
	}
}

func TestKeepPins(t *testing.T) {
	const text = header + "  chart: oci://registry.example/shop\n  version: 1.x\n"
	version := func(text, digest string) Version {
		docs := parse(t, text)
		return Version{Documents: docs, Digests: map[string]string{Release(docs[0]).String(): digest}}
	}
	pinned, otherRange := version(text, "old@1.1.0"), strings.Replace(text, "1.x", "2.x", 1)
	for name, test := range map[string]struct {
		to      Version
		earlier []Version
		want    string
	}{
		"new values":            {version(text+"  set: {a: b}\n", "new"), []Version{pinned}, "new@1.1.0"},
		"another release":       {version(text+"  targetNamespace: shop\n", "new"), []Version{pinned}, "new@1.1.0"},
		"another range":         {version(otherRange, "new"), []Version{pinned}, "new"},
		"back to the range":     {version(text, "new"), []Version{pinned, version(otherRange, "failed")}, "new@1.1.0"},
		"an update is on trial": {version(text, "new"), []Version{pinned, version(text, "old@1.2.0")}, "new@1.2.0"},
		"incomplete values":     {version(text, ""), []Version{pinned}, ""},
	} {
		if got := KeepPins(test.to, test.earlier...)[Release(test.to.Documents[0]).String()]; got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
