package manifestdir

import (
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func podNamed(name string) string {
	return "apiVersion: v1\nkind: Pod\nmetadata: {name: " + name + "}\nspec: {containers: [{name: c, image: i}]}\n"
}

func TestIsBackup(t *testing.T) {
	const backups = "a.yaml~ #a.yaml# a.yaml.bak a.BAK a.yaml_bak a.yaml.bak2 a.yaml.bak.20240101 a.yaml.backup-2024-01-01T12:00 a.manifest.old " +
		"a.yaml.orig a.yaml.rej a.yaml.save.1 a.yaml.swp a.yaml.tmp a.yaml.dpkg-dist a.yaml.ucf-old a.yaml.rpmsave a.yaml.~1~ a.yaml.20270102 a.yml-2027-01-02 a.json.1 a.yaml20270102"
	const others = "a.yaml a.bak.yaml kube-proxy.manifest etcd etcd-backup kube-proxy-old gold backup a.yaml.disabled a.conf etcd-backup.manifest a.json5 a.yaml.1.manifest etcd.2"
	for want, names := range map[bool]string{true: backups, false: others} {
		for name := range strings.FieldsSeq(names) {
			if got := IsBackup(name); got != want {
				t.Errorf("IsBackup(%q) = %t, want %t", name, got, want)
			}
		}
	}
}

func TestOtherNames(t *testing.T) {
	dir := tree(t, map[string]string{
		"a.yaml": podNamed("a"), "b.manifest": podNamed("b"), "c": podNamed("c") + "colour: red\n",
		"d.yaml.bak": podNamed("d"), ".e": podNamed("e"), "README": "These are the static pods.\n", "4913": "",
	})
	for policy, want := range map[OtherNames][]string{
		IgnoreOtherNames: {"a.yaml a", "ignored 4913", "ignored README", "ignored b.manifest", "ignored c", "ignored d.yaml.bak"},
		ReadOtherNames:   {"a.yaml a", "b.manifest b", "wrong c UnknownField", "ignored 4913", "ignored README", "ignored d.yaml.bak"},
	} {
		set, _, err := Read(ReadConfig{Dir: dir, OtherNames: policy, Parser: manifest.New()})
		testkit.Must(t, err)
		if diff := cmp.Diff(lines(set), want); diff != "" {
			t.Errorf("policy %d (-got +want):\n%s", policy, diff)
		}
	}
}

func TestChangesOfOtherNames(t *testing.T) {
	rename := func(to string) func(string) error { return func(from string) error { return os.Rename(from, to) } }
	for name, test := range map[string]struct {
		policy OtherNames
		file   string
		change func(file string) error
		want   []string
	}{
		"truncated":            {ReadOtherNames, "a.manifest", func(file string) error { return os.Truncate(file, 0) }, []string{"a.manifest a", "wrong a.manifest Syntax"}},
		"renamed to a backup":  {ReadOtherNames, "a.manifest", rename("a.manifest.bak"), []string{"ignored a.manifest.bak"}},
		"disabled by its name": {IgnoreOtherNames, "a.yaml", rename("a.yaml.off"), []string{"ignored a.yaml.off"}},
		"a dangling symlink": {ReadOtherNames, "a.manifest", func(file string) error {
			testkit.Must(t, os.Remove(file))
			return os.Symlink("missing", file)
		}, []string{"a.manifest a", "wrong a.manifest Unreadable"}},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := ReadConfig{Dir: tree(t, map[string]string{test.file: podNamed("a")}), OtherNames: test.policy, Parser: manifest.New()}
			before, _, err := Read(cfg)
			testkit.Must(t, err)
			testkit.Must(t, test.change(test.file))
			cfg.Active = before.Documents
			after, _, err := Read(cfg)
			testkit.Must(t, err)
			if diff := cmp.Diff(lines(after), test.want); diff != "" {
				t.Errorf("-got +want:\n%s", diff)
			}
		})
	}
}
