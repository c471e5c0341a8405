package upflags

import (
	"fmt"
	"io"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

func TestDefaultConfigFile(t *testing.T) {
	for name, test := range map[string]struct {
		file               string // "" for none
		args               []string
		otherRoot, wasUsed bool
		wantIgnored        bool
		want               string // a part of the manifest directory and the recorded flags, or of the error
	}{
		"no file":             {want: "/manifests []"},
		"a file":              {file: "manifestDir: /pods", want: "/pods [--config=config.yaml]"},
		"a file and flags":    {file: "manifestDir: /pods", args: []string{"--kubelet-port=1"}, want: "/pods [--config=config.yaml --kubelet-port=1]"},
		"an empty --config":   {file: "manifestDir: /pods", args: []string{"--config="}, want: "/manifests [--config=]", wantIgnored: true},
		"the file by name":    {file: "manifestDir: /pods", args: []string{"--config=./config.yaml"}, want: "/pods"},
		"another node":        {file: "manifestDir: /pods", otherRoot: true, want: "/manifests []"},
		"another root in it":  {file: "rootDir: /srv/node", want: "name the file with --config"},
		"an invalid value":    {file: "apiPort: -1", want: "config.yaml:3: apiPort"},
		"a file that is gone": {wasUsed: true, want: "restore the file"},
	} {
		t.Run(name, func(t *testing.T) {
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			t.Chdir(t.TempDir())
			in, err := instance.OpenOrCreate(t.TempDir(), func() (netip.Prefix, error) { return netip.MustParsePrefix("10.77.0.0/24"), nil })
			must(err)
			if test.file != "" {
				must(os.WriteFile("config.yaml", []byte("apiVersion: holdfast.dev/v1alpha1\nkind: NodeConfiguration\n"+test.file), 0o600))
			}
			if test.wasUsed {
				must(os.MkdirAll(in.Path("state"), 0o700))
				must(nodeconfig.Save(in, nodeconfig.Config{RootDir: in.Root, Invocation: nodeconfig.Invocation{Flags: []string{"--config=config.yaml"}}}))
			}

			f := &Flags{RootDir: in.Root}
			set := pflag.NewFlagSet("up", pflag.ContinueOnError)
			f.Bind(set)
			must(set.Parse(test.args))
			f.defaultFile = "config.yaml"
			if !test.otherRoot {
				f.defaultRoot = in.Root
			}
			cfg, err := f.Resolve("holdfast.service", io.Discard)
			if got := fmt.Sprintln(cfg.ManifestDir, cfg.Invocation.Flags, err); !strings.Contains(got, test.want) {
				t.Errorf("got %s, want %s", got, test.want)
			}
			if got := f.IgnoresDefaultFile(cfg); err == nil && got != test.wantIgnored {
				t.Errorf("the file is ignored: got %t, want %t", got, test.wantIgnored)
			}
		})
	}
}
