package runtimehost

import (
	"strings"
	"testing"
)

func TestCheckHandlers(t *testing.T) {
	crun := Handler{Name: "crun", Binary: "/usr/bin/crun"}
	tests := map[string]struct {
		handlers []Handler
		want     []string // substrings of the expected error; empty for success
	}{
		"none": {},
		"valid": {handlers: []Handler{
			crun,
			{Name: "gvisor", Shim: "/usr/local/bin/containerd-shim-runsc-v1", ShimConfig: "/etc/containerd/runsc.toml"},
			{Name: "kata", Shim: "/opt/kata/bin/containerd-shim-kata-qemu-v2"},
		}},
		"twice":             {handlers: []Handler{crun, crun}, want: []string{`runtimeHandlers[1]: name: "crun" is duplicated`}},
		"no name":           {handlers: []Handler{{Binary: "/usr/bin/crun"}}, want: []string{"runtimeHandlers[0]: name: "}},
		"invalid name":      {handlers: []Handler{{Name: "io.x", Binary: "/usr/bin/crun"}}, want: []string{"runtimeHandlers[0]: name: "}},
		"reserved name":     {handlers: []Handler{{Name: "runc", Binary: "/usr/bin/runc"}}, want: []string{"is reserved for the bundled handler"}},
		"no binary or shim": {handlers: []Handler{{Name: "a"}}, want: []string{"set either binary"}},
		"two programs":      {handlers: []Handler{{Name: "a", Binary: "/b", Shim: "/containerd-shim-a-v1"}}, want: []string{"set either binary"}},
		"relative": {
			handlers: []Handler{{Name: "a", Binary: "crun"}, {Name: "b", Shim: "/x/../containerd-shim-b-v1", ShimConfig: "b.toml"}},
			want: []string{
				`runtimeHandlers[0]: binary: "crun" is not a clean absolute path`, `runtimeHandlers[1]: shim: "/x/../containerd-shim-b-v1" is not a clean absolute path`,
				`runtimeHandlers[1]: shimConfig: "b.toml" is not a clean absolute path`,
			},
		},
		"two defaults": {
			handlers: []Handler{{Name: "a", Binary: "/a", Default: true}, {Name: "b", Binary: "/b", Default: true}},
			want:     []string{`runtimeHandlers[1]: default: "a" is the default already`},
		},
		"default shim":       {handlers: []Handler{{Name: "a", Shim: "/containerd-shim-a-v1", Default: true}}, want: []string{"default: requires binary"}},
		"config of a binary": {handlers: []Handler{{Name: "a", Binary: "/a", ShimConfig: "/a.toml"}}, want: []string{"requires shim"}},
		"misnamed shim":      {handlers: []Handler{{Name: "a", Shim: "/usr/bin/runsc"}, {Name: "b", Shim: "/containerd-shim-b"}}, want: []string{`"/usr/bin/runsc" is not named`, `"/containerd-shim-b" is not named`}},
		"runc's shim":        {handlers: []Handler{{Name: "a", Shim: "/usr/bin/containerd-shim-runc-v2"}}, want: []string{"is bundled"}},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			err := CheckHandlers("runtimeHandlers", test.handlers)
			if (err == nil) != (len(test.want) == 0) {
				t.Fatalf("got %v, want %q", err, test.want)
			}
			for _, part := range test.want {
				if !strings.Contains(err.Error(), part) {
					t.Errorf("no %q in:\n%v", part, err)
				}
			}
		})
	}
}
