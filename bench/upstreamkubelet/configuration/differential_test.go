package main

import (
	"encoding/json"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/spf13/pflag"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	cliflag "k8s.io/component-base/cli/flag"
	"k8s.io/component-base/featuregate"
	logsapi "k8s.io/component-base/logs/api/v1"
	_ "k8s.io/component-base/logs/json/register" // as upstream's main
	"k8s.io/kubelet/config/v1beta1"
	"k8s.io/kubernetes/cmd/kubelet/app/options"
	internal "k8s.io/kubernetes/pkg/kubelet/apis/config"
	conversion "k8s.io/kubernetes/pkg/kubelet/apis/config/v1beta1"
	"k8s.io/kubernetes/pkg/kubelet/apis/config/validation"
	"k8s.io/kubernetes/pkg/kubelet/kubeletconfig/configfiles"
	"k8s.io/kubernetes/pkg/util/filesystem"

	"github.com/holdfast-dev/holdfast/internal/kubelet/kubeletconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/node/nodestatus"
	"github.com/holdfast-dev/holdfast/test/harness/distros"
)

// A result is what a loader makes of a command line.
type result struct {
	Config map[string]any
	Labels map[string]string
}

func resultOf(k *v1beta1.KubeletConfiguration, labels map[string]string) (result, error) {
	r := result{Labels: labels}
	k.APIVersion, k.Kind = "", ""
	data, err := json.Marshal(k)
	if err != nil {
		return r, err
	}
	return r, json.Unmarshal(data, &r.Config)
}

func loadHoldfast(args []string) (result, error) {
	flags, fs := new(kubeletconfig.Flags), pflag.NewFlagSet("", pflag.ContinueOnError)
	fs.SetNormalizeFunc(kubeletconfig.NormalizeName)
	flags.AddTo(fs)
	if err := fs.Parse(args); err != nil {
		return result{}, err
	}
	loaded, err := kubeletconfig.Load(flags.Sources())
	if err == nil {
		err = nodestatus.CheckLabels(flags.NodeLabels)
	}
	if err != nil {
		return result{}, err
	}
	return resultOf(&loaded.Kubelet, flags.NodeLabels)
}

// loadUpstream takes the steps of upstream's command, which exports only their parts: the file, then
// the flags, then the validation. args must include --config.
func loadUpstream(t *testing.T, args []string) (result, error) {
	t.Helper()
	parse := func(k *internal.KubeletConfiguration) (*options.KubeletFlags, error) {
		flags, fs := options.NewKubeletFlags(), pflag.NewFlagSet("", pflag.ContinueOnError)
		fs.SetOutput(io.Discard)
		fs.SetNormalizeFunc(cliflag.WordSepNormalizeFunc)
		flags.AddFlags(fs)
		options.AddKubeletConfigFlags(fs, k)
		return flags, fs.Parse(args)
	}
	flags, err := parse(new(internal.KubeletConfiguration))
	if err != nil {
		return result{}, err
	}
	loader, err := configfiles.NewFsLoader(&filesystem.DefaultFs{}, flags.KubeletConfigFile)
	if err != nil {
		t.Fatal(err)
	}
	k, err := loader.Load(t.Context())
	if err != nil {
		return result{}, err
	}
	if k.EvictionHard == nil {
		k.EvictionHard = kubeletconfig.Default().EvictionHard // upstream's constant would link the whole kubelet
	}
	gates := map[string]bool{}
	maps.Copy(gates, k.FeatureGates)
	if flags, err = parse(k); err != nil {
		t.Fatal(err)
	}
	maps.Copy(gates, k.FeatureGates)
	k.FeatureGates, k.SeccompDefault = gates, k.SeccompDefault || flags.SeccompDefault

	anyHost := k.DeepCopy()
	anyHost.FailCgroupV1 = false
	if err := validation.ValidateKubeletConfiguration(anyHost, upstreamGates(t)); err != nil {
		return result{}, err
	}
	if err := options.ValidateKubeletFlags(flags); err != nil {
		return result{}, err
	}
	var versioned v1beta1.KubeletConfiguration
	if err := conversion.Convert_config_KubeletConfiguration_To_v1beta1_KubeletConfiguration(k, &versioned, nil); err != nil {
		t.Fatal(err)
	}
	return resultOf(&versioned, flags.NodeLabels)
}

func upstreamGates(t *testing.T) featuregate.MutableVersionedFeatureGate {
	t.Helper()
	gates := utilfeature.DefaultMutableFeatureGate.DeepCopy()
	if err := logsapi.AddFeatureGates(gates); err != nil {
		t.Fatal(err)
	}
	return gates
}

// compare checks that both loaders accept a command line with the same result, or both reject it.
func compare(t *testing.T, args []string) {
	t.Helper()
	want, errUpstream := loadUpstream(t, args)
	got, err := loadHoldfast(args)
	if (err == nil) != (errUpstream == nil) {
		t.Fatalf("Holdfast: %v\nupstream: %v", err, errUpstream)
	}
	// Upstream's conversion writes false where Holdfast leaves a field unset.
	unset := cmpopts.IgnoreMapEntries(func(_ string, value any) bool { return value == false })
	if diff := cmp.Diff(got, want, cmpopts.EquateEmpty(), unset); diff != "" {
		t.Errorf("Holdfast (-), upstream (+):\n%s", diff)
	}
}

func configFlag(t *testing.T, fields string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "config.yaml")
	if err := os.WriteFile(file, []byte("apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n"+fields+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return "--config=" + file
}

func TestDistributions(t *testing.T) {
	for _, d := range distros.Startable() {
		t.Run(d.Name, func(t *testing.T) {
			d.DropIn = false // upstream does not export the merge
			args, err := d.Args(t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			args = slices.Insert(args, 0, configFlag(t, "")) // for those without a file
			if _, err := loadUpstream(t, args); err != nil {
				t.Fatalf("upstream rejects the settings: %v", err)
			}
			compare(t, args)
		})
	}
}

func TestFields(t *testing.T) {
	for _, fields := range []string{
		"clusterDomain: cluster.local.", "clusterDomain: Cluster.Local", "healthzBindAddress: localhost", "address: '::'",
		"staticPodPath: manifests", "staticPodPath: ../manifests/", "staticPodPath: /etc//manifests/.", "resolvConf: ''", "resolvConf: resolv.conf",
		"podLogsDir: logs", "podLogsDir: /var/../logs", "volumePluginDir: plugins", "tlsCertFile: a.crt\ntlsPrivateKeyFile: ./a.key",
		"maxPod: 1", "MaxPods: 1", "maxPods: 1\nmaxPods: 2", "maxPods: 1\n---\nmaxPods: 2", "maxPods: 1\n---", "metadata: {name: a}",
		"maxPods: '1'", "maxPods: 1.0", "maxPods: 0x10", "maxPods: 010", "maxPods: null", "maxPods: -1", "failSwapOn: no", "failSwapOn: 'false'",
		"kubeReserved: &r {cpu: 1m}\nsystemReserved: *r", "kubeReserved: &r {cpu: 1m}\nsystemReserved: {<<: *r, memory: 1Gi}", "kubeReserved: {cpu: 1}",
		"evictionHard: {}", "evictionHard: null", "enforceNodeAllocatable: []", "enforceNodeAllocatable: [none, pods]",
		"enforceNodeAllocatable: [kube-reserved]", "enforceNodeAllocatable: [kube-reserved]\nkubeReservedCgroup: /a",
		"enforceNodeAllocatable: [system-reserved, system-reserved-compressible]\nsystemReservedCgroup: /a",
		"cgroupsPerQOS: false\nenforceNodeAllocatable: []", "reservedSystemCPUs: 0-1", "reservedSystemCPUs: all", "reservedSystemCPUs: '0'\nkubeReservedCgroup: /a",
		"syncFrequency: 500ms", "syncFrequency: 10", "fileCheckFrequency: 500ms", "nodeStatusUpdateFrequency: 4s", "podPidsLimit: -7",
		"hairpinMode: none", "hairpinMode: tight", "iptablesDropBit: 32", "podCIDR: 10.0.0.0/24,fd00::/64", "enableServer: false",
		"enableSystemLogQuery: true", "enableSystemLogQuery: true\nenableSystemLogHandler: false", "memoryThrottlingFactor: 0.5", "memoryThrottlingFactor: 2",
		"tracing: {endpoint: 'localhost:4317'}", "tlsCipherSuites: [TLS_AES_128_GCM_SHA256]", "maxParallelImagePulls: 4", "runOnce: true",
		"logging: {flushFrequency: 1s, vmodule: [{filePattern: a, verbosity: 2}]}", "containerRuntimeEndpoint: /run/crio.sock",
		"featureGates: {RotateKubeletServerCertificate: false}\nserverTLSBootstrap: true",
		"featureGates: {GracefulNodeShutdownBasedOnPodPriority: false}\nshutdownGracePeriodByPodPriority: [{priority: 1}]",
	} {
		t.Run(fields, func(t *testing.T) { compare(t, []string{configFlag(t, fields)}) })
	}
}

func TestFlags(t *testing.T) {
	config := configFlag(t, "address: 10.0.0.5\nclusterDNS: [10.0.0.1]\nseccompDefault: true\nkubeReserved: {cpu: 1m}\nfeatureGates: {MemoryQoS: true}")
	for _, line := range []string{
		"--node-labels=", "--node-labels=a", "--node-labels=a=b,", "--node-labels=,a=,b=c --node-labels=a=d", "--node-labels=a=b=c",
		"--node-labels=node-role.kubernetes.io/worker", "--node-labels=node.kubernetes.io/pool=a",
		"--max_pods=5", "--max-pods 0x10", "--max-pods=5 --max-pods=6", "--max-pods=", "--max-pods=1e3", "--pod-max-pids=-5", "-v=2", "-v3", "--v -1",
		"--address=", "--address=here", "--fail-swap-on=F", "--fail-swap-on=no", "--seccomp-default=false", "--enable-server=false",
		"--cluster-dns=", `--cluster-dns="10.0.0.2",10.0.0.3`, "--cluster-dns=10.0.0.2 --cluster-dns=10.0.0.3", "--resolv-conf=", "--cluster-domain=",
		"--enforce-node-allocatable=", "--eviction-hard=", "--eviction-hard=memory.available<1Gi,", "--eviction-hard=memory.available=1Gi",
		"--kube-reserved=", "--kube-reserved=memory=1Gi --kube-reserved=pid=5,memory=2Gi", "--kube-reserved=memory", "--qos-reserved=memory=50%",
		"--feature-gates=", "--feature-gates=ContextualLogging=0, --feature-gates=EventedPLEG=t", "--feature-gates=EventedPLEG",
		"--register-with-taints=", "--register-with-taints=a=:NoSchedule", "--register-with-taints=a:NoSchedule --register-with-taints=b=c:NoExecute",
		"--register-with-taints=a:NoSchedule-", "--register-with-taints=a", "--register-with-taints=a:NoSchedule,a:NoSchedule",
		"--manifest-url-header=A:1,B:x:y --manifest-url-header=A:2", "--manifest-url-header=A", "--vmodule=a=1,b*=2,", "--vmodule=a",
		"--reserved-memory=0:memory=1Gi;1:memory=1Gi,hugepages-2Mi=4Mi", "--reserved-memory=0", "--sync-frequency=1.5m", "--sync-frequency=90",
		"--log-flush-frequency=1s", "--feature-gates=LoggingAlphaOptions=true --log-text-info-buffer-size=1Mi", "--cpu-cfs-quota-period=10ms",
		"--lock-file=/run/a --exit-on-lock-contention", "--maximum-dead-containers=5", "--experimental-allocatable-ignore-eviction", "--frobnicate",
	} {
		t.Run(line, func(t *testing.T) { compare(t, append(strings.Fields(line), config)) })
	}
}

// Every gate that upstream accepts, on or off, is accepted or is rejected as a missing feature.
func TestGates(t *testing.T) {
	config := configFlag(t, "")
	for gate := range upstreamGates(t).GetAll() {
		for _, value := range []string{"true", "false"} {
			args := []string{config, "--feature-gates=" + string(gate) + "=" + value}
			if _, err := loadUpstream(t, args); err != nil {
				continue
			}
			if _, err := loadHoldfast(args); err != nil && !strings.Contains(err.Error(), "true is not supported") {
				t.Errorf("%s: %v", args[1], err)
			}
		}
	}
}
