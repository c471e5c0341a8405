package clusterexport

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// FuzzMarshal checks that kubectl reads any text back unchanged, as a value and as a key.
func FuzzMarshal(f *testing.F) {
	for _, text := range []string{
		"", "yes", "off", "1e3", "0o17", "12:30", "~", "2026-01-01", "=", "a\n---\nb\n", "\n  indented\n", "\ttab\n", "trailing \n\n",
		"\x00\x1b\x7f", "\u0085\u2028\ufeff", "dos\r\n", "😀", strings.Repeat("long  line ", 30),
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if !utf8.ValidString(text) || text == "<<" {
			t.Skip("the API returns only UTF-8, and YAML reserves the merge key")
		}
		objects := []*object{{Object: map[string]any{"value": text, "keys": map[string]any{text: int64(1<<53 + 1)}}}}
		equal(t, "objects", exported(t, &Plan{Files: []*File{{objects: objects}}}), objects)
	})
}

// fakeKubectl records its arguments, and reports the UID of an object as its last argument.
const fakeKubectl = `#!/bin/sh
for last; do :; done
case $* in
*kube-system) echo "$CLUSTER"; [ -n "$CLUSTER" ] ;;
"get nodes"*) echo "$NODES" ;;
"get --output"*) echo "uid-$last" ;;
*) echo "$@" >&2 ;;
esac
`

func TestScript(t *testing.T) {
	const hostile = `it's $(reboot)`
	plan := planOf(t, sourceOf(t, documents(
		`apiVersion: v1, kind: Namespace, metadata: {name: kube-system, uid: node}`,
		`apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: widgets}, spec: {group: example.com, names: {kind: Widget}}`,
		`apiVersion: example.com/v1, kind: Widget, metadata: {name: blue, namespace: shop}`,
		`apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: "`+hostile+`",
  ownerReferences: [{apiVersion: example.com/v1, kind: Widget, name: blue, uid: blue}, {kind: Gone, name: gone, uid: gone}]}`,
		`apiVersion: v1, kind: PersistentVolume, metadata: {name: data}, spec: {local: {path: /data}}`,
	)))
	bin, dir := t.TempDir(), filepath.Join(t.TempDir(), "my export")
	testkit.Must(t, os.WriteFile(filepath.Join(bin, "kubectl"), []byte(fakeKubectl), 0o755))
	testkit.Must(t, plan.Write(dir, nil, func(string) error { return nil }))

	const apply = "apply --server-side --field-manager=holdfast-export --filename "
	for name, c := range map[string]struct {
		cluster, nodes, want string
		fails                bool
	}{
		"a cluster": {cluster: "other", nodes: "node/host", want: apply + "1-definitions.yaml\n" +
			"wait --for=condition=Established --timeout=2m CustomResourceDefinition.v1.apiextensions.k8s.io/widgets\n" +
			apply + "2-configuration.yaml\n" + apply + "3-volumes.yaml\n" + apply + "4-custom-resources.yaml\n" +
			"patch ClusterRole.v1.rbac.authorization.k8s.io/" + hostile + " --type merge --patch " +
			`{"metadata":{"ownerReferences":[{"apiVersion":"example.com/v1","kind":"Widget","name":"blue","uid":"uid-shop"}]}}` + "\n"},
		"the node itself": {
			cluster: "node", nodes: "node/host", fails: true,
			want: "apply.sh: kubectl is connected to the node that was exported: set KUBECONFIG to the cluster's\n",
		},
		"the stopped node": {fails: true, want: "apply.sh: kubectl cannot reach the cluster: set KUBECONFIG to the cluster's\n"},
		"a cluster without the host": {
			cluster: "other", fails: true,
			want: "apply.sh: no node has the label kubernetes.io/hostname=host: join the host that has the data under that name, or export again with --node-name\n",
		},
	} {
		t.Run(name, func(t *testing.T) {
			cmd := exec.Command(filepath.Join(dir, Script))
			cmd.Env = []string{"PATH=" + bin + ":/usr/bin:/bin", "CLUSTER=" + c.cluster, "NODES=" + c.nodes}
			out, err := cmd.CombinedOutput()
			equal(t, "output", string(out), c.want)
			equal(t, "failure", err != nil, c.fails)
		})
	}
}

func TestWrite(t *testing.T) {
	plan := planOf(t, sourceOf(t, documents(`apiVersion: v1, kind: Secret, metadata: {name: password}`)))
	parent := t.TempDir()
	dir := filepath.Join(parent, "export")
	modes := func() map[string]fs.FileMode {
		found := map[string]fs.FileMode{}
		testkit.Must(t, fs.WalkDir(os.DirFS(parent), ".", func(name string, d fs.DirEntry, err error) error {
			if err != nil || name == "." {
				return err
			}
			info, err := d.Info()
			if err == nil {
				found[name] = info.Mode().Perm()
			}
			return err
		}))
		return found
	}

	errFull := errors.New("no space left")
	if err := plan.Write(dir, nil, func(string) error { return errFull }); !errors.Is(err, errFull) {
		t.Errorf("got %v, want %v", err, errFull)
	}
	equal(t, "files after a failure", modes(), map[string]fs.FileMode{})

	succeed := func(string) error { return nil }
	testkit.Must(t, plan.Write(dir, nil, succeed))
	equal(t, "files", modes(), map[string]fs.FileMode{
		"export": 0o700, "export/apply.sh": 0o700, "export/README.txt": 0o600, "export/2-configuration.yaml": 0o600,
	})
	for _, target := range []string{dir, filepath.Join(parent, "unmounted", "export")} {
		if err := plan.Write(target, nil, succeed); err == nil {
			t.Errorf("writing to %s succeeded", target)
		}
	}
}

func TestMessagesNameTheirSubject(t *testing.T) {
	source := sourceOf(t, documents(`apiVersion: v1, kind: Secret, metadata: {name: password}`))
	source.DownCommand = shellword.Command("holdfast down --root-dir /srv/edge")
	source.Problems = []health.Problem{{Code: health.VolumeVanished, Object: health.Object{Kind: "PersistentVolume", Name: "db"}, Message: "is gone"}}
	plan := planOf(t, source)
	text := string(plan.script())
	for _, note := range plan.Notes {
		text += strings.Join(note.Subjects, "\n")
	}
	for _, want := range []string{`run "holdfast down --root-dir /srv/edge"`, "PersistentVolume db: VolumeVanished: is gone"} {
		if !strings.Contains(text, want) {
			t.Errorf("got:\n%s\nwant %q in it", text, want)
		}
	}
}
