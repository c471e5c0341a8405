package coverage

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

func TestModeOfHostDirectory(t *testing.T) {
	for _, test := range []struct {
		annotations []string
		configured  []string
		want        string
	}{
		{[]string{""}, nil, ""},
		{[]string{""}, []string{"/srv"}, "live"},
		{[]string{"exclude"}, []string{"/srv"}, "live"},
		{[]string{"exclude", ""}, nil, "exclude"},
		{[]string{"live", "consistent", "exclude"}, []string{"/srv"}, "consistent"},
		{[]string{"tyop", "frozen"}, nil, "frozen"},
		{[]string{"tyop"}, []string{"/srv"}, "live"},
		{[]string{"exclude", "tyop"}, nil, "tyop"},
	} {
		var paths []hostvolume.Volume
		for _, mode := range test.annotations {
			paths = append(paths, hostvolume.Volume{Path: "/srv", Mode: mode})
		}
		var got []string
		for _, target := range Survey(Node{HostVolumes: paths, HostPaths: test.configured, Host: fakeHost{}}).Targets {
			got = append(got, target.Mode)
		}
		if !slices.Equal(got, strings.Fields(test.want)) {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}

func FuzzParseExcludePaths(f *testing.F) {
	for _, seed := range []string{"cache, a b/thumbs/\n", "/cache", "a/..", "../a", "*.tmp", " , "} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		paths, _ := ParseExcludePaths(text)
		for _, p := range paths {
			if filepath.Join("/volume", p) != "/volume/"+p {
				t.Errorf("%q excludes %q, which is not a clean path inside the volume", text, p)
			}
		}
	})
}

// A fakeHost has a disk at /srv/disk, and memory at /srv/tmp. Names with a dot are files.
type fakeHost struct{}

func (fakeHost) FileType(path string) (fs.FileMode, bool) {
	if strings.Contains(path, ".") {
		return 0, true
	}
	return fs.ModeDir, true
}

func (fakeHost) MountPoint(path string) (string, bool) {
	for _, point := range []string{"/srv/disk", "/srv/tmp"} {
		if within(path, point) {
			return point, point == "/srv/disk"
		}
	}
	return "/", true
}

// pod returns the volumes of a pod that mounts each PATH[=MODE][:ro].
func pod(mounts string) []hostvolume.Volume {
	annotations := map[string]string{}
	spec := corev1.PodSpec{Containers: make([]corev1.Container, 1)}
	for mount := range strings.FieldsSeq(mounts) {
		mount, readOnly := strings.CutSuffix(mount, ":ro")
		path, mode, _ := strings.Cut(mount, "=")
		annotations[wellknown.BackupVolumePrefix+path] = mode
		spec.Volumes = append(spec.Volumes, corev1.Volume{Name: path, VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path}}})
		spec.Containers[0].VolumeMounts = append(spec.Containers[0].VolumeMounts, corev1.VolumeMount{Name: path, ReadOnly: readOnly})
	}
	return hostvolume.Of(annotations, spec)
}

func TestLogCollectorsNeedNoBackup(t *testing.T) {
	for path, want := range map[string]GapKind{
		"/var/log": NoData, "/var/log/pods": NoData, "/var/log/flb-storage": NoData, "/var/lib": NoData, "/etc/machine-id": NoData,
		"/var/lib/docker": NoData, "/var/lib/docker/containers": NoData, "/node/logs/pods": NoData, "/node/containerd": NoData,
		"/var/lib/filebeat-data": NoData, "/var/lib/otelcol": NoData, "/var/lib/vector": NoData, "/etc/containerd/certs.d": NoData,
		"/var/lib/docker/volumes/db": Unannotated, "/var/lib/loki": Unannotated,
	} {
		gaps := Survey(Node{HostVolumes: pod(path), RootDir: "/node", Host: fakeHost{}}).Gaps
		if len(gaps) != 1 || gaps[0].Kind != want || gaps[0].IsMissing != (want != NoData) {
			t.Fatalf("%s: got %v, want the kind %s", path, gaps, want)
		}
		if got := IsNeedless(gaps[0].Omission(true), "/node"); got == gaps[0].IsMissing {
			t.Errorf("%s: an earlier release's omission is needless: got %t", path, got)
		}
	}
}

func TestSurvey(t *testing.T) {
	for name, test := range map[string]struct{ pod, other, want string }{
		"read-only":                {pod: "/a=live:ro /b:ro", want: "/a[]"},
		"no annotation":            {pod: "/a /var/log /etc/localtime", want: "/a:unannotated /var/log:noData /etc/localtime:noData"},
		"inside a directory":       {pod: "/a=live /a/b /a/c.db=live", want: "/a[]"},
		"excluded inside":          {pod: "/a=live /a/b=exclude:ro", want: "/a[b]"},
		"excluded by another pod":  {pod: "/a=live", other: "/a/b=exclude", want: "/a[]"},
		"excluded by one of two":   {pod: "/a=live /a/b=exclude", other: "/a=live", want: "/a[]"},
		"inside an exclusion":      {pod: "/a=exclude", other: "/a/b", want: "/a/b:unannotated"},
		"single files":             {pod: "/a.db /b.db=consistent /c.db=exclude", want: "/a.db:file /b.db:file"},
		"a disk inside":            {pod: "/srv=live", want: "/srv[] /srv/disk:disk"},
		"a disk that a pod mounts": {pod: "/srv=live /srv/disk", want: "/srv[] /srv/disk:unannotated"},
		"a disk that is backed up": {pod: "/srv=live /srv/disk=live", want: "/srv[] /srv/disk[]"},
		"a disk that is excluded":  {pod: "/srv=live /srv/disk=exclude", want: "/srv[disk]"},
	} {
		c := Survey(Node{HostVolumes: slices.Concat(pod(test.pod), pod(test.other)), RootDir: "/node", Host: fakeHost{}})
		var got []string
		var mounts []claimdata.Omission
		for _, target := range slices.DeleteFunc(slices.Clone(c.Targets), Target.IsExcluded) {
			got = append(got, fmt.Sprint(target.Path, target.Uncovered))
			if target.Path == "/srv" {
				mounts = []claimdata.Omission{{Path: "/srv/disk", Reason: "it is another mount", IsMount: true}, {Path: "/srv/tmp", Reason: "it is another mount", IsMount: true}}
			}
		}
		for _, gap := range slices.Concat(c.Gaps, c.DiskGaps(mounts)) {
			got = append(got, gap.Path+":"+string(gap.Kind))
		}
		if !slices.Equal(got, strings.Fields(test.want)) {
			t.Errorf("%s: got %q, want %s", name, got, test.want)
		}
	}
}

// The omissions are worded as 0.5.0 wrote them.
func TestProtect(t *testing.T) {
	photos := claimdata.HostDirectory("/srv/photos")
	now := Coverage{Targets: []Target{
		{Volume: photos, Excluded: []string{"cache", "films"}},
		{Volume: claimdata.HostDirectory("/srv/site"), Excluded: []string{"logs"}},
	}}
	got := now.Protect(claimdata.Target{Volume: photos, Excluded: []string{"cache", "thumbs"}}).Excluded
	if want := []string{"cache", "films", "thumbs"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestUncoveredInEarlierRelease(t *testing.T) {
	omitted := []claimdata.Omission{
		{Claim: "a/db", Path: "media", Reason: "the annotation holdfast.dev/backup-exclude excludes it"},
		{Claim: "a/other", Path: "cache", Reason: "the annotation holdfast.dev/backup-exclude excludes it"},
		{Claim: "a/db", Path: "/srv/disk", Reason: "it is another mount", IsMount: true},
		{Claim: "/srv/films", Reason: "its annotation backup.holdfast.dev/films excludes it"},
		{Claim: "/srv2", Reason: "its annotation backup.holdfast.dev/other excludes it"},
	}
	v := &claimdata.Volume{Claim: "a/db", Path: "/srv/"}
	if got, want := Uncovered(v, omitted), []string{"media", "disk", "films"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	v.Omit(nil)
	if got := Uncovered(v, omitted); len(got) > 0 {
		t.Errorf("with a record: got %q, want nothing", got)
	}
}

func TestOfApplication(t *testing.T) {
	photos := control.Application{HostVolumes: pod("/a=live /b=live /c=live")}
	browser := control.Application{Claims: []string{"x/db"}, HostVolumes: pod("/a=exclude /b /c=live:ro /d")}
	if got, want := OfApplication(browser, []control.Application{photos, browser}), []string{"x/db", "/c", "/d"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
