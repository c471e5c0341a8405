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
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

func TestModeOfHostDirectory(t *testing.T) {
	for _, test := range []struct {
		annotations []string
		configured  []string
		want        string
	}{
		{[]string{""}, nil, "consistent"},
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
		for _, target := range Survey(Node{Usage: HostUsage{Volumes: paths}, Settings: nodeconfig.Backups{HostPaths: test.configured}, Host: fakeHost{}}).Targets {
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

// A fakeHost has a disk at /srv/disk, and memory at /srv/tmp. Names with a dot are files, and the other names say
// what they are.
type fakeHost struct{}

func (fakeHost) FileType(path string) (fs.FileMode, bool) {
	switch {
	case strings.Contains(path, "absent"):
		return 0, false
	case strings.Contains(path, "socket"):
		return fs.ModeSocket, true
	case strings.Contains(path, "."):
		return 0, true
	default:
		return fs.ModeDir, true
	}
}

func (fakeHost) IsOwn(dir string) bool { return dir == "/manifests" }

func (fakeHost) IsPool(string) bool { return false }

func (fakeHost) HasBackup(dir string) bool { return strings.HasSuffix(dir, "saved") }

func (fakeHost) MountPoint(path string) (string, bool) {
	for _, point := range []string{"/srv/disk", "/srv/tmp"} {
		if fspath.Within(path, point) {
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

func survey(volumes ...[]hostvolume.Volume) Coverage {
	return Survey(Node{Usage: HostUsage{Volumes: slices.Concat(volumes...)}, RootDir: "/node", Host: fakeHost{}})
}

func TestPathsWithoutDataNeedNoBackup(t *testing.T) {
	for path := range strings.FieldsSeq(`/ /etc /etc/localtime /etc/machine-id /etc/containerd/certs.d /var/lib /var/lib/kubelet/plugins
		/var/log /var/log/pods /var/log/flb-storage /var/lib/docker /var/lib/docker/containers /var/lib/filebeat-data /var/lib/otelcol /var/lib/vector
		/node /node/logs/pods /node/containerd /manifests /srv/socket /srv/absent /run/app /dev/ttyUSB0 /proc /srv/films:ro`) {
		if c := survey(pod(path)); len(c.Targets) > 0 || len(c.Gaps) > 0 {
			t.Errorf("%s: got %+v, want neither a target nor a gap", path, c)
		}
	}
	for path, want := range map[string]bool{"/var/log": true, "/var/lib/loki": false} {
		if got := IsNeedless(claimdata.Omission{Path: path, Reason: unannotatedPrefix + "x"}, "/node"); got != want {
			t.Errorf("%s: an earlier release's omission is needless: got %t", path, got)
		}
	}
}

func TestSurvey(t *testing.T) {
	for name, test := range map[string]struct{ pod, other, want string }{
		"read-only":                  {pod: "/a=live:ro /b:ro", want: "/a=live[]"},
		"no annotation":              {pod: "/a /var/lib/loki /var/log", want: "/a=consistent[] /var/lib/loki=consistent[]"},
		"two writers":                {pod: "/a", other: "/a", want: "/a=consistent[]"},
		"one of them excludes it":    {pod: "/a", other: "/a=exclude"},
		"deleted since its backup":   {pod: "/absent-saved", want: "/absent-saved=consistent[]"},
		"inside a live directory":    {pod: "/a=live /a/c.db=live", other: "/a/db", want: "/a=live[c.db,db] /a/c.db=live[] /a/db=consistent[]"},
		"excluded inside":            {pod: "/a=live /a/b=exclude:ro", want: "/a=live[b]"},
		"excluded by another pod":    {pod: "/a=live", other: "/a/b=exclude", want: "/a=live[]"},
		"excluded by one of two":     {pod: "/a=live /a/b=exclude", other: "/a=live", want: "/a=live[]"},
		"a file manager":             {pod: "/a", other: "/a/films=exclude /a/db", want: "/a=consistent[db,films] /a/db=consistent[]"},
		"inside an exclusion":        {pod: "/a=exclude", other: "/a/b", want: "/a/b=consistent[]"},
		"single files":               {pod: "/a.db /b.db=consistent /c.db=exclude /d /d/e.db", want: "/a.db=consistent[] /b.db=consistent[] /d=consistent[e.db] /d/e.db=consistent[]"},
		"a disk inside":              {pod: "/srv=live", want: "/srv=live[] /srv/disk:disk"},
		"a disk that a pod mounts":   {pod: "/srv=live /srv/disk", want: "/srv=live[disk] /srv/disk=consistent[]"},
		"a disk that is excluded":    {pod: "/srv=live /srv/disk=exclude", want: "/srv=live[disk]"},
		"a disk inside, unannotated": {pod: "/srv", want: "/srv=consistent[] /srv/disk:disk"},
	} {
		c := survey(pod(test.pod), pod(test.other))
		var got []string
		var mounts []claimdata.Omission
		for _, target := range slices.DeleteFunc(slices.Clone(c.Targets), Target.IsExcluded) {
			got = append(got, fmt.Sprintf("%s=%s[%s]", target.Path, target.Mode, strings.Join(target.Uncovered, ",")))
			if target.Path == "/srv" {
				mounts = []claimdata.Omission{{Path: "/srv/disk", IsMount: true}, {Path: "/srv/tmp", IsMount: true}}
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

func TestOnlyANewLargeDirectoryWaits(t *testing.T) {
	for mounts, want := range map[string]string{
		"/films": "/films", "/films=live": "", "/films-saved": "", "/a=live /a/films": "", "/saved /saved/films": "/saved/films",
		"/srv=live /srv/disk/films": "/srv/disk/films",
	} {
		var got string
		for _, target := range survey(pod(mounts)).Targets {
			target.Length = MaxUnaskedBytes
			if _, waits := target.SizeGap(); waits {
				t.Errorf("%s waits at the limit", target.Path)
			}
			target.Length++
			gap, _ := target.SizeGap()
			got += gap.Path
		}
		if got != want {
			t.Errorf("%s: got %q as waiting, want %q", mounts, got, want)
		}
	}
}

func TestNFSVolumeOfAPod(t *testing.T) {
	for mode, want := range map[string]int{"": 1, "live": 1, "exclude": 0} {
		spec := corev1.PodSpec{
			Volumes:    []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{Server: "/etc", Path: "/a"}}}},
			Containers: []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "v"}}}},
		}
		c := survey(hostvolume.Of(map[string]string{wellknown.BackupVolumePrefix + "v": mode}, spec))
		if len(c.Gaps) != want || len(c.Targets)+len(hostvolume.Writable(spec)) > 0 {
			t.Errorf("%q: got %+v, want %d gaps, and no path of the host", mode, c, want)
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
