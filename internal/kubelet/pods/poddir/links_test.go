package poddir

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

func TestLinks(t *testing.T) {
	logs, links := t.TempDir(), filepath.Join(t.TempDir(), "containers")
	f := New(t.TempDir(), logs).WithLinks(links)
	link := func(name, uid, id, log string) (path string) {
		t.Helper()
		path = filepath.Join(logs, "ns_"+name+"_"+uid, "app", log)
		if err := f.CreateLogDir("ns", name, types.UID(uid), "app"); err != nil {
			t.Fatal(err)
		}
		if err := f.LinkLog(&v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name}}, "app", id, path); err != nil {
			t.Fatal(err)
		}
		return path
	}
	check := func(after string, err error, want ...string) {
		t.Helper()
		entries, errRead := os.ReadDir(links)
		var got []string
		for _, e := range entries {
			got = append(got, e.Name())
		}
		if diff := cmp.Diff(got, want); diff != "" || err != nil || errRead != nil {
			t.Fatalf("after %s: %v, %v; links (-got +want):\n%s", after, err, errRead, diff)
		}
	}
	first := link("web", "u1", "a", "0.log")
	if _, err := os.Stat(filepath.Join(links, "web_ns_app-a.log")); err != nil {
		t.Errorf("a new link dangles: %v", err)
	}
	link("web", "u1", "b", "1.log")
	link("web", "u12", "c", "0.log")
	check("starts", os.Symlink("/elsewhere", filepath.Join(links, "other.log")), "other.log", "web_ns_app-a.log", "web_ns_app-b.log", "web_ns_app-c.log")
	check("a container's removal", f.RemoveLog(first), "other.log", "web_ns_app-b.log", "web_ns_app-c.log")
	check("a pod's removal", f.RemoveLogs("ns", "web", "u1"), "other.log", "web_ns_app-c.log")
	check("a sweep", f.SweepLogs(func(types.UID) bool { return false }), "other.log")

	long := strings.Repeat("p", 244)
	link(long, "u", "a", "0.log")
	want := link(long, "u", "b", "1.log")
	if got, err := os.Readlink(filepath.Join(links, long+"_ns_app.log")); got != want {
		t.Errorf("a truncated name points to %q (%v), want %q", got, err, want)
	}
}
