package nodecleanupcmd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/cli/goflags"
)

func TestUpstreamDefaults(t *testing.T) {
	flags := New("holdfast node-cleanup").Flags()
	for name, want := range map[string]string{
		"kubeconfig": "", "kube-api-endpoint": "", "resync": "10m0s", "storageclass-names": "[]", "worker-threads": "10",
		"pvc-deletion-delay": "1m0s", "stale-pv-discovery-interval": "10s", "listen-address": ":8080", "metrics-path": "/metrics",
		"csi-drivers": "[]", "remove-provisioner-finalizer": "[]",
	} {
		if got := flags.Lookup(name); got == nil || got.DefValue != want {
			t.Errorf("--%s is %+v, want default %q", name, got, want)
		}
	}
}

func TestCommandLine(t *testing.T) {
	t.Setenv("KUBERNETES_SERVICE_HOST", "")
	for args, want := range map[string]string{
		"-help":                                 "Examples:",
		"-storageclass-names a,b -v 4":          "give --kubeconfig",
		"--kubeconfig=/absent":                  "--kubeconfig: stat /absent",
		"--storageclass-names=a,":               `"" is not a valid name`,
		"--storageclass-names a b":              `unknown command "b"`,
		"--dryrun":                              "unknown flag",
		"-pvc-deletion-delay -1s":               "must not be negative",
		"--stale-pv-discovery-interval=0":       "must be positive",
		"--worker-threads=0 --metrics-path=any": "got 0\n--metrics-path must",

		"--csi-drivers=a,b=affinity:k|annotation:k --remove-provisioner-finalizer=b": "give --kubeconfig",
		"--csi-drivers=a --remove-provisioner-finalizer=b":                           `add "b" to --csi-drivers`,
		"--csi-drivers=a,a":          "listed twice",
		"--csi-drivers==affinity":    "names no driver",
		"--csi-drivers=a=":           "is none of",
		"--csi-drivers=a=annotation": "is none of",
		"--csi-drivers=a=affinity:":  "is none of",
		"--csi-drivers=a=label:k":    "is none of",

		"--kube-api-endpoint=https://127.0.0.1:1 --listen-address=nonsense": "missing port",
	} {
		var out strings.Builder
		cmd := New("holdfast node-cleanup")
		cmd.SilenceUsage, cmd.SilenceErrors = true, true
		cmd.SetArgs(goflags.Normalize(strings.Fields(args), cmd.Flags()))
		cmd.SetOut(&out)
		cmd.SetErr(t.Output())
		err := cmd.ExecuteContext(t.Context())
		if got := fmt.Sprint(out.String(), err); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", args, got, want)
		}
	}
}
