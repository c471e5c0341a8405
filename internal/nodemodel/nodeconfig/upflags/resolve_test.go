package upflags

import (
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

func TestResolve(t *testing.T) {
	dir := t.TempDir()
	const file = "{apiVersion: holdfast.dev/v1alpha1, kind: NodeConfiguration, manifestDir: pods}"
	if err := os.WriteFile(dir+"/node.yaml", []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	configured := nodeconfig.Invocation{Flags: []string{"--config=node.yaml"}, Dir: dir}
	for name, test := range map[string]struct {
		last nodeconfig.Invocation
		args []string
		unit systemdunit.Unit
		want string // the end of the manifest directory
	}{
		"no flags repeat the last ones":  {last: configured, want: dir + "/pods"},
		"a flag replaces them":           {last: configured, args: []string{"--api-port=1"}, want: "/manifests"},
		"an empty --config resets them":  {last: configured, args: []string{"--config="}, want: "/manifests"},
		"a unit never repeats them":      {last: configured, unit: "holdfast.service", want: "/manifests"},
		"settings of an earlier release": {want: "/saved"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			in, err := instance.OpenOrCreate(t.TempDir(), func() (netip.Prefix, error) { return netip.MustParsePrefix("10.77.0.0/24"), nil })
			if err == nil {
				err = os.Mkdir(in.Path("state"), 0o700)
			}
			if err == nil {
				err = nodeconfig.Save(in, nodeconfig.Config{RootDir: in.Root, NodeName: "first", ManifestDir: "/saved", Invocation: test.last})
			}
			if err != nil {
				t.Fatal(err)
			}
			f := Flags{RootDir: in.Root}
			flags := pflag.NewFlagSet("up", pflag.ContinueOnError)
			f.BindSettings(flags)
			if err := flags.Parse(test.args); err != nil {
				t.Fatal(err)
			}
			var notice strings.Builder
			cfg, err := f.Resolve(test.unit, &notice)
			if err != nil || cfg.NodeName != "first" || !strings.HasSuffix(cfg.ManifestDir, test.want) {
				t.Errorf("got node %q with manifests in %s, %v; want first and %s", cfg.NodeName, cfg.ManifestDir, err, test.want)
			}
			if strings.Contains(notice.String(), "no configuration file is read") != (test.last.Flags == nil) {
				t.Errorf("after a start with the flags %q, the notice is %q", test.last.Flags, &notice)
			}
		})
	}
}
