package nodeconfig

import (
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// No flags and unknown flags must remain distinct.
func TestInvocationIsSaved(t *testing.T) {
	for _, want := range []Invocation{{}, {Flags: []string{}}, {Flags: []string{"--config=a"}, Dir: "/etc", Unit: "holdfast.service"}} {
		if diff := cmp.Diff(savedAndLoaded(t, Config{Invocation: want}).Invocation, want); diff != "" {
			t.Error(diff)
		}
	}
}

func TestOmitted(t *testing.T) {
	last := Invocation{Flags: []string{"--api-port=1", "--config=a", "--node-name=n"}}
	got := Invocation{Flags: []string{"--api-port=2"}}.Omitted(last)
	if diff := cmp.Diff(got, []string{"--config=a"}); diff != "" {
		t.Error(diff)
	}
}

func TestCheckName(t *testing.T) {
	a, b := Config{NodeName: "a"}, Config{NodeName: "b"}
	in := stopped(t, a)
	if err := CheckName(in, a, b); err != nil {
		t.Errorf("without a store: %v", err)
	}
	if err := os.Mkdir(in.Path("etcd"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := CheckName(in, a, a); err != nil {
		t.Errorf("the same name: %v", err)
	}
	if err := CheckName(in, a, b); err == nil || !strings.Contains(err.Error(), `is named "a"`) {
		t.Errorf("another name: got %v", err)
	}
}

func TestRootDir(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "a,b"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("a,b", filepath.Join(dir, "link")); err != nil {
		t.Fatal(err)
	}
	for name, valid := range map[string]bool{
		"with space": true, "größe": true, "a=b#c%d*": true,
		"a,b": false, "a:b": false, `a"b`: false, `a\b`: false, "a[b": false, "a\nb": false, "a\xffb": false, "link/new": false,
	} {
		_, err := Config{RootDir: filepath.Join(dir, name), NodeName: "n"}.Complete()
		if (err == nil) != valid {
			t.Errorf("%q: got %v, want valid = %v", name, err, valid)
		}
	}
	existing := filepath.Join(dir, "old[1]")
	if _, err := instance.OpenOrCreate(existing, func() (netip.Prefix, error) { return netip.ParsePrefix("10.77.0.0/24") }); err != nil {
		t.Fatal(err)
	}
	if _, err := (Config{RootDir: existing, NodeName: "n"}).Complete(); err != nil {
		t.Errorf("an existing node: %v", err)
	}
}
