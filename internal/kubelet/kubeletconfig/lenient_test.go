package kubeletconfig

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/kubelet/config/v1beta1"
)

// A setting on which no workload depends draws one warning, with its place.
func TestWarnings(t *testing.T) {
	for setting, want := range map[string]string{
		"hairpinMode: hairpin-veth":                     "config.yaml:3: hairpinMode has no effect: ",
		"volumePluginDir: /opt/plugins":                 "config.yaml:3: volumePluginDir has no effect: ",
		"tracing: {samplingRatePerMillion: 100}":        "config.yaml:3: tracing has no effect: ",
		"systemCgroups: /system.slice":                  "no process is moved",
		"featureGates: {ContextualLogging: false}":      "featureGates.ContextualLogging has no effect: ",
		"featureGates: {CSIMigrationAWS: true}":         "Kubernetes has removed it",
		"featureGates: {AllBeta: true}":                 "featureGates.AllBeta has no effect",
		"tlsCipherSuites: [TLS_AES_128_GCM_SHA256]":     "TLS 1.3 suites are not configurable",
		"--vmodule=kubelet*=4":                          "--vmodule: logging.vmodule has no effect: ",
		"--reserved-memory=0:memory=1Gi":                "reservedMemory has no effect: ",
		"--log-text-info-buffer-size=1Mi":               "infoBufferSize has no effect: ",
		"--maximum-dead-containers=5":                   "--maximum-dead-containers has no effect: ",
		"--pod-infra-container-image=pause":             "Kubernetes has removed it",
		"evictionMinimumReclaim: {pid.available: 1%}":   "config.yaml:3: evictionMinimumReclaim[pid.available] has no effect",
		"--eviction-soft-grace-period=pid.available=1m": "the signal has no soft threshold",
		"evictionMaxPodGracePeriod: -1":                 "is negative",

		"evictionMinimumReclaim: {nodefs.available: 1%}": "",
		"--maximum-dead-containers=-1":                   "",
		"featureGates: {CSIVolumeHealth: true}":          "",
		"syncFrequency: 30s":                             "",
		"featureGates: {LoggingBetaOptions: true}":       "",
		"logging: {flushFrequency: 5000000000}":          "",
	} {
		fields, args := setting+"\n", []string(nil)
		if strings.HasPrefix(setting, "--") {
			fields, args = "", []string{setting, setting}
		}
		l, err := load(t, fields, args...)
		if err != nil {
			t.Errorf("%s: %v", setting, err)
			continue
		}
		got := l.Warnings()
		wrongText := len(got) > 0 && !strings.Contains(got[0], want)
		if len(got) != min(1, len(want)) || wrongText {
			t.Errorf("%s: got warnings %q, want %q", setting, got, want)
		}
	}
}

// What upstream tolerates in a file is a warning at the start and an error in a validation.
func TestLenient(t *testing.T) {
	for fields, want := range map[string]string{
		"maxPods: 7\nmaxPod: 1\n":                       `config.yaml:4: maxPod: unknown field; did you mean "maxPods"?`,
		"maxPods: 7\nmaxpods: 1\n":                      "config.yaml:4: maxpods: unknown field",
		"maxPods: 7\nlogging: {colour: true}\n":         "logging.colour: unknown field",
		"maxPods: 1\nmaxPods: 7\n":                      "maxPods: duplicate key",
		"maxPods: 7\n---\nmaxPods: 1\n":                 "a second document",
		"maxPods: 7\nfeatureGates: {OfAVendor: true}\n": "is not a feature gate of Kubernetes",
	} {
		file := write(t, filepath.Join(t.TempDir(), "config.yaml"), head+fields)
		l, err := Load(Sources{File: file})
		if got := l.Warnings(); err != nil || l.Kubelet.MaxPods != 7 || len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("%q: got maxPods %d, %q, %v, want 7 and the warning %q", fields, l.Kubelet.MaxPods, got, err, want)
		}
		if _, err := Load(Sources{File: file, Strict: true}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q, strict: got %v, want %q", fields, err, want)
		}
	}
}

// The content decides between JSON and YAML, whatever the file's name is.
func TestFormatByContent(t *testing.T) {
	const asJSON = "{\n\t\"apiVersion\": \"kubelet.config.k8s.io/v1beta1\",\n\t\"kind\": \"KubeletConfiguration\",\n\t\"maxPods\": 7\n}\n"
	for name, text := range map[string]string{"yaml.json": head + "maxPods: 7\n", "json.conf": asJSON, "comment.json": "# generated\n" + asJSON} {
		if l, err := Load(Sources{File: write(t, filepath.Join(t.TempDir(), name), text), Strict: true}); err != nil || l.Kubelet.MaxPods != 7 {
			t.Errorf("%s: got maxPods %d, %v, want 7", name, l.Kubelet.MaxPods, err)
		}
	}
}

// TestUpstreamForms covers unusual values that upstream accepts. The differential test in
// bench/upstreamkubelet compares more with upstream's own loader.
func TestUpstreamForms(t *testing.T) {
	cwd := t.TempDir()
	t.Chdir(cwd)
	l, err := load(t, `clusterDomain: cluster.local.
healthzBindAddress: localhost
staticPodPath: ./manifests/
resolvConf: /etc//resolv.conf
evictionHard: {}
enforceNodeAllocatable: []
featureGates: {KubeletEnsureSecretPulledImages: false}
`, "--max_pods=5", "--node-labels=", "--node-labels=a", "--node-labels=b=c,", "--client-ca-file=ca.crt", "--address=", "--cluster-dns=010.96.0.10")
	if err != nil {
		t.Fatal(err)
	}
	k := l.Kubelet
	for what, c := range map[string]struct{ got, want any }{
		"a path in the file":   {k.StaticPodPath, filepath.Join(filepath.Dir(l.layers[0].file), "manifests")},
		"a path in a flag":     {k.Authentication.X509.ClientCAFile, filepath.Join(cwd, "ca.crt")},
		"no thresholds":        {k.EvictionHard, map[string]string{}},
		"no enforcement":       {k.EnforceNodeAllocatable, []string{}},
		"an underscore":        {k.MaxPods, int32(5)},
		"labels":               {l.flags.NodeLabels, map[string]string{"a": "", "b": "c"}},
		"an empty address":     {k.Address, "0.0.0.0"},
		"a leading zero":       {k.ClusterDNS, []string{"10.96.0.10"}},
		"the gate of a policy": {k.ImagePullCredentialsVerificationPolicy, v1beta1.NeverVerify},
	} {
		if diff := cmp.Diff(c.got, c.want); diff != "" {
			t.Errorf("%s: got (-), want (+):\n%s", what, diff)
		}
	}
}

// FuzzFlag checks that no value of any flag makes Load panic.
func FuzzFlag(f *testing.F) {
	for i := range rules {
		f.Add(uint8(i), `0:a=1,b<2;"c"`)
	}
	f.Fuzz(func(t *testing.T, index uint8, value string) {
		name := rules[int(index)%len(rules)].flag
		if name == "" {
			return
		}
		if l, _ := load(t, "", "--"+name+"="+value, "--"+name+"="+value); l == nil {
			t.Errorf("--%s=%q stops the parsing of flags", name, value)
		}
	})
}
