package restore

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/backup/backuptest"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestRestoredSettings(t *testing.T) {
	n := backuptest.NewNode(t, nodeconfig.Config{
		APINames:   []string{"backed-up.example"},
		Invocation: nodeconfig.Invocation{Flags: []string{"--config=/etc/lost.yaml"}},
	})
	source := snapshotOf(n)
	restore := func(root string, newIdentity bool) (Start, nodeconfig.Config) {
		t.Helper()
		done, err := Node(t.Context(), NodeConfig{RootDir: root, Source: source, NewIdentity: newIdentity, UsedFiles: yamlFiles, Progress: backuptest.Quiet{}})
		testkit.Must(t, err)
		saved, err := nodeconfig.LoadSaved(&instance.Instance{Root: root})
		testkit.Must(t, err)
		return done.Start, saved
	}

	t.Run("the same node retains its current flags", func(t *testing.T) {
		current, err := nodeconfig.LoadSaved(n.Instance)
		testkit.Must(t, err)
		current.ManifestDir = t.TempDir()
		current.Invocation = nodeconfig.Invocation{Flags: []string{"--manifest-dir=" + current.ManifestDir}, Unit: "holdfast.service"}
		testkit.Must(t, nodeconfig.Save(n.Instance, current))
		start, saved := restore(n.Root, false)
		if want := (Start{Unit: "holdfast.service", ManifestDir: current.ManifestDir}); start != want || !slices.Equal(saved.Invocation.Flags, current.Invocation.Flags) {
			t.Errorf("got %+v with the flags %q, want %+v", start, saved.Invocation.Flags, want)
		}
	})
	for name, test := range map[string]struct {
		newIdentity bool
		port        int
	}{
		"a new host gets a configuration file": {false, nodeconfig.DefaultAPIPort},
		"a copy gets free ports":               {true, 0},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			start, saved := restore(root, test.newIdentity)
			cfg, err := nodeconfig.Load(start.Config)
			testkit.Must(t, err)
			cfg, err = cfg.Complete()
			testkit.Must(t, err)
			if cfg.NodeName != "edge-1" || !slices.Equal(cfg.APINames, []string{"backed-up.example"}) || *cfg.APIPort != test.port || cfg.ManifestDir != filepath.Join(root, "manifests") {
				t.Errorf("got %+v", cfg)
			}
			if want := []string{"--config=" + start.Config}; !slices.Equal(saved.Invocation.Flags, want) {
				t.Errorf("flags: got %q, want %q", saved.Invocation.Flags, want)
			}
		})
	}
}

func TestKeyChange(t *testing.T) {
	for configured, want := range map[string]KeyChange{
		"":         {},
		"/new.key": {},
		"/old.key": {Config: "/etc/node.yaml", From: "/old.key", To: "/new.key"},
	} {
		cfg := nodeconfig.Config{Invocation: nodeconfig.Invocation{Flags: []string{"--config=node.yaml"}, Dir: "/etc"}}
		cfg.Security.EncryptionKeyFile = configured
		if got := keyChange(cfg, "/new.key"); got != want {
			t.Errorf("%q: got %+v, want %+v", configured, got, want)
		}
	}
}
