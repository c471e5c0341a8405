package dirpool

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/test/faults/deathpoint"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const (
	name = Prefix + "0b5e7c1a"
	mib  = 1 << 20
)

func read(t *testing.T, p Pool) Contents {
	t.Helper()
	c, err := p.Read()
	testkit.Must(t, err)
	return c
}

func create(t *testing.T, p Pool, size int64, quota Quota) Record {
	t.Helper()
	r, err := p.Create(name, "default/data", size, quota)
	testkit.Must(t, err)
	return r
}

func confirm(p Pool) error {
	r, err := p.Record(name)
	if err != nil {
		return err
	}
	r.Pending = false
	return p.Update(name, r)
}

func TestLife(t *testing.T) {
	p := Pool(filepath.Join(t.TempDir(), "not", "yet"))
	switch c := read(t, p); {
	case c.Initialized:
		t.Error("a pool that does not exist: it counts as initialized")
	case len(c.Volumes) > 0:
		t.Errorf("a pool that does not exist: it has the volumes %v", c.Volumes)
	case c.Filesystem.Size == 0:
		t.Error("a pool that does not exist: it has no size, want that of the filesystem above")
	}
	create(t, p, mib, QuotaNever)
	want := Volume{Record: Record{Version: 1, Claim: "default/data", Bytes: mib, Pending: true}, Empty: true}
	if got := *read(t, p).Volumes[name]; !cmp.Equal(got, want) {
		t.Errorf("new: got %+v, want %+v", got, want)
	}
	for path, want := range map[string]os.FileMode{p.Path(name): 0o777, p.volume(name): 0o700} {
		if info, err := os.Stat(path); err != nil || info.Mode().Perm() != want {
			t.Errorf("%s: %v, %v; want mode %v", path, info, err, want)
		}
	}

	outside := filepath.Join(string(p), "theirs", "file")
	testkit.Must(t, os.Mkdir(filepath.Dir(outside), 0o700))
	testkit.Must(t, os.WriteFile(outside, nil, 0o600))
	testkit.Must(t, os.Symlink(filepath.Dir(outside), filepath.Join(p.Path(name), "link")))
	testkit.Must(t, confirm(p))
	testkit.Must(t, p.Resize(name, 2*mib))
	testkit.Must(t, p.Tidy(t.Context()))
	want.Pending, want.Empty, want.Bytes = false, false, 2*mib
	if got := *read(t, p).Volumes[name]; !cmp.Equal(got, want) {
		t.Errorf("in use: got %+v, want %+v", got, want)
	}

	testkit.Must(t, p.Discard(name))
	testkit.Must(t, p.Purge(t.Context(), name))
	if c := read(t, p); !c.Initialized || len(c.Volumes)+len(c.Purging) > 0 {
		t.Errorf("deleted: %+v; want an empty pool", c)
	}
	if _, err := os.Stat(outside); err != nil {
		t.Errorf("an entry that is not a volume was modified: %v", err)
	}
}

func TestDirName(t *testing.T) {
	if got, want := DirName(name, "shop", "db"), name+"_shop_db"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	p, longest := Pool(t.TempDir()), DirName(name, strings.Repeat("n", 63), strings.Repeat("c", 253))
	_, err := p.Create(longest, "a/b", mib, QuotaNever)
	testkit.Must(t, err)
	if got := VolumeAt(p.Path(longest)); got != name {
		t.Errorf("VolumeAt = %q, want %q", got, name)
	}
}

func TestDamagedRecord(t *testing.T) {
	p := Pool(t.TempDir())
	create(t, p, mib, QuotaNever)
	testkit.Must(t, os.WriteFile(filepath.Join(p.volume(name), recordFile), []byte(`{"version":2,"bytes":1,"pending":true}`), 0o600))
	switch v := read(t, p).Volumes[name]; {
	case v.Err == nil:
		t.Error("a damaged record causes no error")
	case v.Pending || v.Empty:
		t.Errorf("got %+v, want neither Pending nor Empty, with which it would look abandoned", v)
	}
	testkit.Must(t, p.Discard(name))
	testkit.Must(t, p.Purge(t.Context(), name))
}

func TestPurgeLeavesWhatAnotherBuilds(t *testing.T) {
	p := Pool(t.TempDir())
	testkit.Must(t, os.MkdirAll(p.purging(name), 0o700))
	other, err := lock(p.purging(name))
	testkit.Must(t, err)
	if err := p.Purge(t.Context(), name); !errors.Is(err, filelock.ErrLocked) {
		t.Errorf("got %v, want ErrHeld", err)
	}
	testkit.Must(t, other.Close())
	testkit.Must(t, p.Purge(t.Context(), name))
}

func TestMountedStays(t *testing.T) {
	testenv.Need(t, "root")
	p, elsewhere := Pool(t.TempDir()), t.TempDir()
	create(t, p, mib, QuotaNever)
	sub := filepath.Join(p.Path(name), "sub")
	testkit.Must(t, os.Mkdir(sub, 0o700))
	for source, point := range map[string]string{p.Path(name): elsewhere, sub: elsewhere, elsewhere: sub} {
		testkit.Must(t, unix.Mount(source, point, "", unix.MS_BIND, ""))
		if err := p.Discard(name); !errors.Is(err, ErrMounted) {
			t.Errorf("with %s on %s: %v, want ErrMounted", source, point, err)
		}
		testkit.Must(t, unix.Unmount(point, unix.MNT_DETACH))
	}
	testkit.Must(t, p.Discard(name))
}

// victimPool names the pool in the process that TestDiesAnywhere kills.
const victimPool = "DIRPOOL_TEST_VICTIM"

func TestMain(m *testing.M) {
	if p := Pool(os.Getenv(victimPool)); p != "" {
		if err := deathpoint.Arm(); err != nil {
			panic(err)
		}
		if err := live(p); err != nil {
			panic(err)
		}
		return
	}
	m.Run()
}

// live runs the whole lifecycle of a volume. It creates two entries before it confirms the volume.
func live(p Pool) error {
	if _, err := p.Create(name, "default/data", mib, QuotaNever); err != nil {
		return err
	}
	if err := os.Mkdir(filepath.Join(p.Path(name), "a"), 0o700); err != nil {
		return err
	}
	if err := os.Mkdir(filepath.Join(p.Path(name), "b"), 0o700); err != nil {
		return err
	}
	if err := confirm(p); err != nil {
		return err
	}
	if err := p.Resize(name, 2*mib); err != nil {
		return err
	}
	if err := p.Delete(name, name, time.Hour); err != nil {
		return err
	}
	if err := p.Undelete(name, name, Record{Version: recordVersion, Bytes: mib}); err != nil {
		return err
	}
	if err := p.Discard(name); err != nil {
		return err
	}
	return p.Purge(context.Background(), name)
}

func TestDiesAnywhere(t *testing.T) {
	testenv.Need(t, "root")
	for before := 0; ; before++ {
		p := Pool(t.TempDir())
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), victimPool+"="+string(p))
		result, err := deathpoint.Run(deathpoint.Config{Cmd: cmd, Dir: string(p), Before: before})
		testkit.Must(t, err)
		if !result.Died {
			if before < 10 {
				t.Errorf("the whole lifecycle had only the steps %q", result.Steps)
			}
			return
		}
		if v := read(t, p).Deleted[name]; v != nil {
			testkit.Must(t, v.Err)
			testkit.Must(t, p.Undelete(name, name, v.Record))
		}
		if v := read(t, p).Volumes[name]; v != nil {
			switch files, _ := os.ReadDir(p.Path(name)); {
			case v.Err != nil:
				t.Fatalf("after %q: the volume is damaged: %v", result.Steps, v.Err)
			case !v.Pending && len(files) != 2:
				t.Fatalf("after %q: got %d files, want a whole volume with 2", result.Steps, len(files))
			}
			testkit.Must(t, p.Discard(name))
		}
		testkit.Must(t, p.Purge(t.Context(), name))
		if create(t, p, mib, QuotaNever); !read(t, p).Volumes[name].Empty {
			t.Fatalf("after %q: the next volume is not empty", result.Steps)
		}
	}
}

func TestCheckClasses(t *testing.T) {
	for want, classes := range map[string]map[string]Class{
		"":                            {"a": {HostDir: "/srv/a"}, "b": {HostDir: "/srv/ab", Quota: QuotaRequired}, "c": {HostDir: "/srv/a/", Aliases: []string{"d"}}},
		`m.a.aliases: "B" is not`:     {"a": {HostDir: "/srv", Aliases: []string{"B"}}},
		`m.a.aliases: "a" is already`: {"a": {HostDir: "/srv", Aliases: []string{"a"}}},
		`m.b.aliases: "c" is already`: {"a": {HostDir: "/srv", Aliases: []string{"c"}}, "b": {HostDir: "/srv", Aliases: []string{"c"}}},
		"m.c: its directory overlaps": {"a": {HostDir: "/srv"}, "c": {HostDir: "/srv", MountDir: "/mnt"}},
		"m.A: not a valid":            {"A": {HostDir: "/srv"}},
		`m.a.hostDir: "srv"`:          {"a": {HostDir: "srv"}},
		`m.a.hostDir: "/"`:            {"a": {HostDir: "/"}},
		"m.a.mountDir":                {"a": {HostDir: "/srv", MountDir: "x"}},
		`m.a.adoptFrom: "old"`:        {"a": {HostDir: "/srv", AdoptFrom: "old"}},
		"m.a.adoptFrom: it overlaps":  {"a": {HostDir: "/srv", AdoptFrom: "/srv/old"}},
		"m.a.capacity":                {"a": {HostDir: "/srv", Capacity: new(resource.MustParse("-1"))}},
		"m.a.quota":                   {"a": {HostDir: "/srv", Quota: "true"}},
		"m.b: its directory overlaps": {"a": {HostDir: "/srv/a/b"}, "b": {HostDir: "/srv/a/"}},
	} {
		switch err := CheckClasses("m", classes); {
		case (err == nil) != (want == ""):
			t.Errorf("%v: got the error %v, want one: %t", classes, err, want != "")
		case err != nil && !strings.HasPrefix(err.Error(), want):
			t.Errorf("%v: got the error %v, want one that begins with %q", classes, err, want)
		}
	}
}

func FuzzRecord(f *testing.F) {
	f.Add([]byte(`{"version":1,"claim":"a/b","bytes":1048576,"limit":"project quota","project":1073741825}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		r, err := parseRecord(data)
		if err != nil {
			return
		}
		var written bytes.Buffer
		testkit.Must(t, json.NewEncoder(&written).Encode(r))
		again, err := parseRecord(written.Bytes())
		switch rewritten, _ := json.Marshal(again); {
		case err != nil:
			t.Errorf("parse %+v again: %v", r, err)
		case !bytes.Equal(rewritten, bytes.TrimSpace(written.Bytes())):
			t.Errorf("%+v became %+v", r, again)
		case r.Bytes <= 0:
			t.Errorf("a record of %d bytes was accepted", r.Bytes)
		}
	})
}
