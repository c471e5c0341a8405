package metricscmd

import (
	"os"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/holdfast-dev/holdfast/internal/version"
)

// execute runs the command outside a cluster, and returns its output and its error.
func execute(t *testing.T, line string) string {
	t.Helper()
	t.Setenv("KUBERNETES_SERVICE_HOST", "")
	var out strings.Builder
	cmd := New("metrics-server")
	cmd.SilenceUsage = true
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	cmd.SetArgs(strings.Fields(line))
	_ = cmd.ExecuteContext(t.Context()) // cobra prints it
	return out.String()
}

func TestDefaultsAreUpstreams(t *testing.T) {
	fs := New("metrics-server").Flags()
	for name, want := range map[string]string{
		"metric-resolution": "1m0s", "kubelet-port": "10250", "kubelet-request-timeout": "10s", "kubelet-use-node-status-port": "false", "kubelet-insecure-tls": "false",
		"kubelet-preferred-address-types": "[Hostname,InternalDNS,InternalIP,ExternalDNS,ExternalIP]",
		"secure-port":                     "443", "bind-address": "0.0.0.0", "cert-dir": "apiserver.local.config/certificates", "profiling": "true",
		"max-requests-inflight": "400", "request-timeout": "1m0s", "authorization-always-allow-paths": "[/healthz,/readyz,/livez]",
		"authentication-token-webhook-cache-ttl": "10s", "authorization-webhook-cache-authorized-ttl": "10s", "authorization-webhook-cache-unauthorized-ttl": "10s",
		"requestheader-username-headers": "[x-remote-user]", "requestheader-group-headers": "[x-remote-group]", "requestheader-extra-headers-prefix": "[x-remote-extra-]",
	} {
		if got := fs.Lookup(name).DefValue; got != want {
			t.Errorf("--%s: got %s, want %s", name, got, want)
		}
	}
}

func TestCommandLines(t *testing.T) {
	const valid = "not running in a pod"
	for _, tc := range []struct{ line, want string }{
		{"--cert-dir=/tmp --secure-port=10250 --kubelet-preferred-address-types=InternalIP,ExternalIP,Hostname --kubelet-use-node-status-port --metric-resolution=15s", valid},
		{"-v=2 --metric_resolution=10s --kubelet-request-timeout=9s -l a=b --kubelet-preferred-address-types=LegacyHostIP,InternalIP", valid},
		{"--version", version.Version},
		{"--audit-log-path=- --goaway-chance=0.01 --logging-format=json", `have no effect","flags":"--audit-log-path --goaway-chance"`},
		{"/metrics-server --kubelet-insecure-tls true", valid},
		{"/metrics-server --kubelet-insecure-tls true --logging-format=json", `--flag=false","flags":"/metrics-server true"`},
		{"--source=x", "unknown flag: --source"},
		{"--metric-resolution=9s", "at least 10s"},
		{"--metric-resolution=10s", "nine tenths"},
		{"--kubelet-request-timeout=0", "must be positive"},
		{"--metric-max-age=1m", "twice"},
		{"--history --pod-metadata-only", "omit one of them"},
		{"--ephemeral-storage-usage --volume-metric-resolution=0", "omit one of them"},
		{"--node-selector=a===b", "--node-selector: "},
		{"--node-field-selector=spec.x=1", `"spec.x" is not a known field`},
		{"--kubelet-insecure-tls --kubelet-certificate-authority=ca", "cannot be used with"},
		{"--kubelet-client-key=k", "both or neither"},
		{"--kubelet-never-send-token", "needs --kubelet-client-certificate"},
		{"--deprecated-kubelet-completely-insecure --kubelet-insecure-tls", "disables TLS"},
		{"--kubelet-preferred-address-types=internalip", "has none of"},
		{"--secure-port=70000 --tls-min-version=1.2", "65535\n--tls-min-version: "},
		{"--tls-cipher-suites=ROT13", "--tls-cipher-suites: "},
		{"--tls-cert-file=c", "both or neither"},
		{"--authorization-always-allow-paths=/*/x", "trailing *"},
		{"--logging-format=xml", "text or json"},
		{"--kubeconfig=/nowhere", "--kubeconfig: stat /nowhere"},
	} {
		if got := execute(t, tc.line); !strings.Contains(got, tc.want) {
			t.Errorf("%s: got %q, want %q in it", tc.line, got, tc.want)
		}
	}
}

func TestInertFlagsAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/compatibility.md")
	if err != nil {
		t.Fatal(err)
	}
	New("metrics-server").Flags().VisitAll(func(f *pflag.Flag) {
		name := f.Name
		if strings.HasPrefix(name, "audit-") {
			name = "audit-*"
		}
		if f.Usage == inertUsage && !strings.Contains(string(page), "`--"+name+"`") {
			t.Errorf("docs/compatibility.md does not list --%s", name)
		}
	})
}
