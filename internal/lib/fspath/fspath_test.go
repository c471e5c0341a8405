package fspath

import (
	"os"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestComparisons(t *testing.T) {
	for _, tc := range []struct{ path, dir, want string }{ // want is "" if path is outside dir
		{"/srv/data/db", "/srv", "data/db"},
		{"/srv", "/srv", "."},
		{"/srv", "/srv/data", ""},
		{"/srv2", "/srv", ""},
		{"/srv", "/", "srv"},
		{"/", "/", "."},
		{"/", "/srv", ""},
		{"/srv//data/", "/srv/", "data"},
		{"/srv/../etc", "/srv", ""},
		{"/srv/..data", "/srv", "..data"},
		{"a/b", "a", "b"},
		{"a", ".", "a"},
		{"a", "", ""},
		{"", ".", ""},
		{"../a", ".", ""},
		{"/srv", "", ""},
		{"", "/", ""},
		{"srv", "/", ""},
	} {
		if got, ok := Rel(tc.path, tc.dir); got != tc.want || ok != (tc.want != "") {
			t.Errorf("Rel(%q, %q) = %q, %t, want %q", tc.path, tc.dir, got, ok, tc.want)
		}
		if got, want := Within(tc.path, tc.dir), tc.want != ""; got != want {
			t.Errorf("Within(%q, %q) = %t, want %t", tc.path, tc.dir, got, want)
		}
		if got, want := Below(tc.path, tc.dir), tc.want != "" && tc.want != "."; got != want {
			t.Errorf("Below(%q, %q) = %t, want %t", tc.path, tc.dir, got, want)
		}
	}
}

func TestRealKeepsTheMissingPart(t *testing.T) {
	dir := Real(t.TempDir())
	testkit.Must(t, os.Mkdir(dir+"/target", 0o755))
	testkit.Must(t, os.Symlink("target", dir+"/link"))
	if got, want := Real(dir+"/link/new/file"), dir+"/target/new/file"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
