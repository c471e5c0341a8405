//go:build full

package e2e

import (
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// dataApp returns a Deployment that has each NAME=SOURCE[,MODE][,ro] at /NAME. SOURCE is a claim or a host directory.
func dataApp(name string, volumes ...string) string {
	var annotations, sources, mounts []string
	for _, v := range volumes {
		v, readOnly := strings.CutSuffix(v, ",ro")
		v, mode, _ := strings.Cut(v, ",")
		volume, source, _ := strings.Cut(v, "=")
		format := "{name: %s, persistentVolumeClaim: {claimName: %s}}"
		if filepath.IsAbs(source) {
			format = "{name: %s, hostPath: {path: %s}}"
		}
		sources = append(sources, fmt.Sprintf(format, volume, source))
		mounts = append(mounts, fmt.Sprintf("{name: %s, mountPath: /%[1]s, readOnly: %t}", volume, readOnly))
		if mode != "" {
			annotations = append(annotations, "backup.holdfast.dev/"+volume+": "+mode)
		}
	}
	return fmt.Sprintf(`---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: %s}, spec: {strategy: {type: Recreate}, selector: {matchLabels: {app: %[1]s}},
 template: {metadata: {labels: {app: %[1]s}, annotations: {%s}}, spec: {terminationGracePeriodSeconds: 1, volumes: [%s],
  containers: [{name: c, image: "holdfast.local/demo:latest", args: [serve], volumeMounts: [%s]}]}}}}
`, name, strings.Join(annotations, ", "), strings.Join(sources, ", "), strings.Join(mounts, ", "))
}

func dataClaim(name, exclude string) string {
	return fmt.Sprintf(`---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s, annotations: {holdfast.dev/backup-exclude: %q}},
 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}}
`, name, exclude)
}

// A restoreModel divides the data of a node into areas, each of which a restore replaces wholly or not at all.
type restoreModel struct {
	*node
	random *rand.Rand
	areas  map[string]string // directories, by name
}

// A modelData has the content of the files in each area.
type modelData map[string]map[string]string

// TestRestoreModel restores applications with exclusions, nested and shared directories and a second disk, in a
// seeded order. After each restore, every byte that existed before is in place, or comes back with the undo.
func TestRestoreModel(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	repo, disk, srv := newRepository(t), newRepository(t).disk, t.TempDir()
	m := &restoreModel{random: rand.New(rand.NewPCG(testkit.Seed(t), 0)), areas: map[string]string{
		"site": srv + "/site", "films": srv + "/site/a/films", "originals": srv + "/originals",
		"library": disk + "/library", "album": disk + "/library/album", "index": disk + "/library/a/index",
	}}
	at := m.areas
	m.node = newIsolatedHost(t).startNode(t, repo.settings(""))
	m.mutate()
	m.write("photos.yaml", dataClaim("db", "a/thumbs")+annotated(dataApp("photos", "db=db", "library="+at["library"]+",live",
		"index="+at["index"]+",consistent", "originals="+at["originals"]+",live,ro"), sharesData))
	m.write("browser.yaml", dataClaim("settings", "")+annotated(dataApp("browser", "settings=settings", "library="+at["library"]+",exclude",
		"site="+at["site"]+",consistent", "films="+at["films"]+",exclude"), sharesData))
	m.write("frame.yaml", dataApp("frame", "data="+at["album"]+",ro"))
	m.write("slides.yaml", strings.Replace(dataApp("slides", "data="+at["library"]+",ro"), "readOnly:", "subPath: album, readOnly:", 1))
	at["db"] = m.disk("default/db", lifecycle.StateBound).Path
	at["thumbs"] = at["db"] + "/a/thumbs"
	at["settings"] = m.disk("default/settings", lifecycle.StateBound).Path
	m.mutate()
	m.want("start", m.data())
	m.holdfast("backup", "--now")
	backedUp := m.data()
	if status, _ := m.try("status", "-o", "json"); strings.Contains(status, string(health.HostPathNotBackedUp)) {
		t.Errorf("an exclusion is reported as a gap:\n%s", status)
	}

	restores := []struct{ flags, replaces string }{
		{"--application photos", "db library album index originals"},
		{"--application photos --exclude-claim " + at["library"], "db index originals"},
		{"--application photos --exclude-claim " + at["album"], "db library index originals"},
		{"--application browser", "settings site"},
		{"--claim " + at["library"], "library album"},
		{"--claim db --claim settings", "db settings"},
	}
	var undos []func()
	undo := func() {
		undos[len(undos)-1]()
		undos = undos[:len(undos)-1]
	}
	for _, i := range m.random.Perm(len(restores)) {
		r := restores[i]
		m.mutate()
		before := m.data()
		out := m.mustShell("holdfast restore --latest --overwrite " + r.flags)
		t.Log(out)
		m.want("restore "+r.flags, before.with(backedUp, r.replaces))
		undos = append(undos, func() {
			m.mutate()
			want := m.data().with(before, r.replaces)
			t.Log(m.mustShell(printedCommand(t, out, "To undo this, run: ")))
			m.want("undo of "+r.flags, want)
		})
		if m.random.IntN(2) == 0 {
			undo()
		}
	}
	for len(undos) > 0 {
		undo()
	}
	m.fails("holdfast restore --undo", "no restore or import to undo")
}

// with returns d with some areas of other.
func (d modelData) with(other modelData, areas string) modelData {
	d = maps.Clone(d)
	for area := range strings.FieldsSeq(areas) {
		d[area] = other[area]
	}
	return d
}

// mutate changes, adds and removes files in every area.
func (m *restoreModel) mutate() {
	name := func() string { return fmt.Sprintf("%c/%d", "ab."[m.random.IntN(3)], m.random.IntN(4)) }
	for _, dir := range slices.Sorted(maps.Values(m.areas)) {
		_ = os.Remove(filepath.Join(dir, name())) // It may not exist.
		for _, file := range []string{"note", name(), name()} {
			if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, file)), 0o755); err != nil {
				m.t.Fatal(err)
			}
			writeFile(m.t, filepath.Join(dir, file), fmt.Sprintln(m.random.Uint64()))
		}
	}
}

func (m *restoreModel) data() modelData {
	data, dirs := modelData{}, slices.Collect(maps.Values(m.areas))
	for area, dir := range m.areas {
		data[area] = map[string]string{}
		err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if path != dir && slices.Contains(dirs, path) {
				return fs.SkipDir
			}
			if err == nil && !d.IsDir() {
				data[area][strings.TrimPrefix(path, dir+"/")] = read(m.t, path)
			}
			return err
		})
		if err != nil {
			m.t.Fatal(err)
		}
	}
	return data
}

// want checks the data, that the applications run, and that the pods which only read see that data too.
func (m *restoreModel) want(step string, want modelData) {
	m.t.Helper()
	if diff := cmp.Diff(m.data(), want); diff != "" {
		m.t.Fatalf("after the %s (-got +want):\n%s", step, diff)
	}
	for _, reader := range []string{"frame", "slides"} {
		m.readsNote("deployment/"+reader, strings.TrimSpace(want["album"]["note"]))
	}
	m.kubectl("wait", "--for=condition=Available", "deployment/photos", "deployment/browser", "--timeout="+waitTimeout.String())
}
