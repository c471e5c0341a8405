package claimdata

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func symlink(t *testing.T, target, link string) {
	t.Helper()
	testkit.Must(t, os.MkdirAll(filepath.Dir(link), 0o755))
	testkit.Must(t, os.Symlink(target, link))
}

func TestLinkOfAContainerIsNotFollowed(t *testing.T) {
	for name, writable := range map[string]func(*testNode) string{
		"a directory volume": func(n *testNode) string { return n.directory("user", files{}).Path },
		"a claim on a path":  func(n *testNode) string { return n.hostPath("user", "user", files{}).Path },
		"a released volume": func(n *testNode) string {
			defer func() { n.objects.Claims = nil }()
			return n.hostPath("user", "user", files{}).Path
		},
		"an emptyDir":              func(n *testNode) string { return filepath.Join(n.cfg.PodsDir, "uid/volumes/v") },
		"a container's filesystem": func(n *testNode) string { return n.path("root/containerd/snapshots/1/fs") },
		"a hostPath volume": func(n *testNode) string {
			n.objects.Writable = []string{n.path("site")}
			return n.path("site")
		},
		"a volume behind the owner's link": func(n *testNode) string {
			files{}.write(n.t, n.path("disk"))
			symlink(n.t, "disk", n.path("site"))
			n.objects.Writable = []string{n.path("site")}
			return n.path("disk")
		},
		"a bind mount of a volume": func(n *testNode) string {
			testenv.Need(n.t, "root")
			files{}.write(n.t, n.path("view"))
			testkit.Must(n.t, unix.Mount(n.hostPath("user", "user", files{}).Path, n.path("view"), "", unix.MS_BIND, ""))
			n.t.Cleanup(func() { testkit.Must(n.t, unix.Unmount(n.path("view"), 0)) })
			return n.path("view")
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			private := files{"sub/key": "secret"}
			private.write(t, n.path("private"))
			link := writable(n) + "/a/link"
			symlink(t, n.path("private"), link)
			symlink(t, link, n.path("owner"))

			for _, path := range []string{link, link + "/sub", link + "/missing", n.path("owner")} {
				v := HostDirectory(path)
				_, _, errRead := n.read(v, SessionConfig{})
				errRestore := n.restore(archive{claims: map[string]files{path: {"key": "user"}}}, Overwrite, v)
				for _, err := range []error{errRead, errRestore} {
					if found, ok := errors.AsType[*LinkError](err); !ok || found.Link != link {
						t.Errorf("%s: got %v, want an error for the link", path, err)
					}
				}
				wantError(t, errRead, "use the path of its target")
				wantError(t, errRestore, "to restore the data at this path")
			}
			wantFiles(t, n.path("private"), private)
		})
	}
}

func TestLinkOfTheOwnerIsFollowed(t *testing.T) {
	n := newTestNode(t)
	files{"db": "old"}.write(t, n.path("mnt/disk/app"))
	symlink(t, "mnt/disk", n.path("srv"))
	v := HostDirectory(n.path("srv/app"))
	n.objects.Writable = []string{"/", n.path("srv"), v.Path}

	names, _, err := n.read(v, SessionConfig{})
	if err != nil || !slices.Equal(names, []string{"db"}) {
		t.Errorf("got %q and %v, want the file db", names, err)
	}
	testkit.Must(t, n.restore(archive{claims: map[string]files{v.Claim: {"db": "new"}}}, Overwrite, v))
	wantFiles(t, n.path("mnt/disk/app"), files{"db": "new"})
}

func TestLinkThatAppearsAfterTheCheckIsNotFollowed(t *testing.T) {
	for _, dir := range []string{"site/uploads/sub", "site/uploads/missing"} {
		t.Run(filepath.Base(dir), func(t *testing.T) {
			n := newTestNode(t)
			private := files{"sub/key": "secret"}
			private.write(t, n.path("private"))
			files{"sub/key": "old"}.write(t, n.path("site/uploads"))
			v := HostDirectory(n.path(dir))
			a := archive{claims: map[string]files{v.Claim: {"key": "user"}}}
			plan, err := n.open(SessionConfig{}).Plan(t.Context(), a.targets(v), PlanOptions{Conflict: Overwrite})
			testkit.Must(t, err)
			m := &member{Volume: v, at: plan.Changes[0].at}

			testkit.Must(t, os.Rename(n.path("site/uploads"), n.path("site/old")))
			symlink(t, n.path("private"), n.path("site/uploads"))
			wantError(t, New(n.cfg).withTree(t.Context(), m, func(treetar.Tree) error { return nil }), "not a directory")
			wantError(t, plan.Apply(t.Context(), a), "not a directory")
			wantFiles(t, n.path("private"), private)
		})
	}
}

func TestOpenDirectoryIsNotRedirected(t *testing.T) {
	n := newTestNode(t)
	files{"key": "secret"}.write(t, n.path("private"))
	files{"key": "own"}.write(t, n.path("uploads"))
	m := &member{Volume: HostDirectory(n.path("uploads")), at: place{path: n.path("uploads")}}
	testkit.Must(t, New(n.cfg).withTree(t.Context(), m, func(tree treetar.Tree) error {
		testkit.Must(t, os.Rename(n.path("uploads"), n.path("old")))
		symlink(t, n.path("private"), n.path("uploads"))
		wantFiles(t, tree.Dir, files{"key": "own"})
		return nil
	}))
}

// A container with the default capabilities can create a device node.
func TestRestoreRejectsADeviceInPlaceOfADirectory(t *testing.T) {
	testenv.Need(t, "root")
	n := newTestNode(t)
	v := HostDirectory(n.path("node"))
	testkit.Must(t, unix.Mknod(v.Path, unix.S_IFBLK|0o600, 0)) // No device has this number.
	wantError(t, n.restore(archive{claims: map[string]files{v.Claim: {"key": "user"}}}, Overwrite, v), v.Path+" is not a directory")
}

func TestLinkOfAContainerExcludesNothingFromARestore(t *testing.T) {
	n := newTestNode(t)
	files{"db/data": "old"}.write(t, n.path("site"))
	link := n.directory("user", files{}).Path + "/link"
	symlink(t, n.path("site/db"), link)

	s := n.open(SessionConfig{})
	s.AddHostDirectory(HostDirectory(link))
	v := HostDirectory(n.path("site"))
	a := archive{claims: map[string]files{v.Claim: {"db/data": "new"}}}
	plan, err := s.Plan(t.Context(), a.targets(v), PlanOptions{Conflict: Overwrite})
	testkit.Must(t, err)
	testkit.Must(t, plan.Apply(t.Context(), a))
	wantFiles(t, v.Path, files{"db/data": "new"})
}

// linkInFileManager returns a host directory behind the owner's link, and the link's directory.
func linkInFileManager(n *testNode) (v *Volume, srv string) {
	files{"photo": "old"}.write(n.t, n.path("disk"))
	files{"key": "secret"}.write(n.t, n.path("private"))
	symlink(n.t, n.path("disk"), n.path("srv/photos"))
	n.cfg.LinksFile = n.path("links.json")
	return HostDirectory(n.path("srv/photos")), n.path("srv")
}

func TestLinkOfTheOwnerStaysTrusted(t *testing.T) {
	n := newTestNode(t)
	v, srv := linkInFileManager(n)
	read := func() error {
		_, _, err := n.read(v, SessionConfig{})
		return err
	}
	relink := func(target string) {
		testkit.Must(t, os.Remove(v.Path))
		symlink(t, n.path(target), v.Path)
	}
	testkit.Must(t, read())

	n.objects.Writable = []string{srv}
	testkit.Must(t, read())
	testkit.Must(t, n.restore(archive{claims: map[string]files{v.Claim: {"photo": "new"}}}, Overwrite, v))
	wantFiles(t, n.path("disk"), files{"photo": "new"})

	relink("private")
	wantError(t, read(), "is a symlink")
	relink("disk")
	testkit.Must(t, read())

	// Once the owner has replaced the link with a directory, a container cannot bring it back.
	testkit.Must(t, os.Remove(v.Path))
	testkit.Must(t, os.Mkdir(v.Path, 0o755))
	testkit.Must(t, read())
	relink("disk")
	wantError(t, read(), "is a symlink")
}

func TestLinkThatWasFollowedIsRecorded(t *testing.T) {
	for _, want := range []bool{true, false} {
		n := newTestNode(t)
		v, srv := linkInFileManager(n)
		n.objects.Writable = []string{srv}
		wasFollowed := func(claim, link string, _ []Objects) bool { return want && claim == v.Claim && link == v.Path }
		// The second session has only the record.
		for _, cfg := range []SessionConfig{{WasFollowed: wasFollowed}, {}} {
			if _, _, err := n.read(v, cfg); (err == nil) != want {
				t.Errorf("got %v, want the link to be followed: %t", err, want)
			}
		}
	}
}
