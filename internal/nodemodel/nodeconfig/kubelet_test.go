package nodeconfig

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/logrotate"
	"github.com/holdfast-dev/holdfast/internal/kubelet/images/imagegc"
	"github.com/holdfast-dev/holdfast/internal/kubelet/images/pullauth"
	"github.com/holdfast-dev/holdfast/internal/kubelet/node/nodeshutdown"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podsync"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

func loadKubelet(t *testing.T, section string) (KubeletSettings, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "node.yaml")
	text := "apiVersion: holdfast.dev/v1alpha1\nkind: NodeConfiguration\nkubelet:\n" + section
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, err := Load(path)
	return cfg.Kubelet, err
}

// kubeletConfigOf returns the kubelet.Config that k produces.
func kubeletConfigOf(t *testing.T, k KubeletSettings) kubelet.Config {
	t.Helper()
	if errs := k.validate(); errs != nil {
		t.Fatal(errs)
	}
	c, err := EffectiveKubelet(Config{Kubelet: k}, &instance.Instance{Root: "/srv/node", ID: "ab12cd"}, "unix:///run/r.sock", 11250)
	if err != nil {
		t.Fatal(err)
	}
	var agent kubelet.Config
	if err := agent.Configure(c); err != nil {
		t.Fatal(err)
	}
	return agent
}

func TestKubeletSettings(t *testing.T) {
	got, err := loadKubelet(t, `  cgroupDriver: cgroupfs
  seccompDefault: true
  allowedUnsafeSysctls: [net.core.somaxconn, "kernel.msg*"]
  userNamespaces: {idsPerPod: 131072}
  fileCheckFrequency: 5s
  runtimeRequestTimeout: 4m
  imageMinimumGCAge: 30s
  imageMaximumGCAge: 24h
  imageGCHighThresholdPercent: 70
  imageGCLowThresholdPercent: 0
  containerLogMaxSize: 1Mi
  containerLogMaxFiles: 3
  containerLogMaxWorkers: 2
  containerLogMonitorInterval: 5s
  shutdownGracePeriod: 30s
  shutdownGracePeriodCriticalPods: 10s
  configMapAndSecretChangeDetectionStrategy: Cache
`)
	if err != nil {
		t.Fatal(err)
	}
	agent := kubeletConfigOf(t, got)
	if !agent.SeccompDefault || len(agent.UnsafeSysctls) != 2 || agent.UserIDsPerPod != 131072 {
		t.Errorf("settings of pods' security: got %v, %v, %v", agent.SeccompDefault, agent.UnsafeSysctls, agent.UserIDsPerPod)
	}
	if diff := cmp.Diff(agent.Shutdown, nodeshutdown.Periods(30*time.Second, 10*time.Second)); diff != "" {
		t.Error(diff)
	}
	if agent.ChangeDetection != "Cache" {
		t.Errorf("configMapAndSecretChangeDetectionStrategy: got %q", agent.ChangeDetection)
	}
	if got.FileCheckFrequency.Duration != 5*time.Second {
		t.Errorf("fileCheckFrequency: got %v", got.FileCheckFrequency)
	}
	if agent.RuntimeTimeout != 4*time.Minute {
		t.Errorf("runtimeRequestTimeout: got %v", agent.RuntimeTimeout)
	}
	wantImages := imagegc.Policy{HighThresholdPercent: 70, MinAge: 30 * time.Second, MaxAge: 24 * time.Hour}
	if diff := cmp.Diff(agent.ImageGC, wantImages); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff(agent.LogRotation, logrotate.Policy{MaxSize: 1 << 20, MaxFiles: 3, Workers: 2, Interval: 5 * time.Second}); diff != "" {
		t.Error(diff)
	}
}

func TestImagePulls(t *testing.T) {
	preloaded := pullauth.Policy{Kind: "NeverVerifyPreloadedImages"}
	for section, want := range map[string]podsync.Pulls{
		"":                               {QPS: -1, Burst: 10, MaxParallel: -1, Verify: preloaded},
		"  serializeImagePulls: true\n":  {QPS: -1, Burst: 10, MaxParallel: 1, Verify: preloaded},
		"  serializeImagePulls: false\n": {QPS: -1, Burst: 10, MaxParallel: -1, Verify: preloaded},
		"  maxParallelImagePulls: 5\n":   {QPS: -1, Burst: 10, MaxParallel: 5, Verify: preloaded},
		"  serializeImagePulls: false\n  maxParallelImagePulls: 1\n": {
			QPS: -1, Burst: 10, MaxParallel: 1, Verify: preloaded,
		},
		"  registryBurst: 3\n":   {QPS: 5, Burst: 3, MaxParallel: -1, Verify: preloaded},
		"  registryPullQPS: 0\n": {QPS: -1, Burst: 10, MaxParallel: -1, Verify: preloaded},
		"  registryPullQPS: 7\n  registryBurst: 3\n": {
			QPS: 7, Burst: 3, MaxParallel: -1, Verify: preloaded,
		},
		"  imagePullCredentialsVerificationPolicy: NeverVerifyAllowlistedImages\n  preloadedImagesVerificationAllowlist: [reg.example/*]\n": {
			QPS: -1, Burst: 10, MaxParallel: -1,
			Verify: pullauth.Policy{Kind: "NeverVerifyAllowlistedImages", Allowlist: []string{"reg.example/*"}},
		},
	} {
		t.Run(section, func(t *testing.T) {
			got, err := loadKubelet(t, section)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(kubeletConfigOf(t, got).ImagePulls, want); diff != "" {
				t.Errorf("got -, want +:\n%s", diff)
			}
		})
	}
	got, err := loadKubelet(t, "  crashLoopBackOff: {maxContainerRestartPeriod: 20s}\n")
	if err != nil {
		t.Fatal(err)
	}
	if got := kubeletConfigOf(t, got).MaxRestartPeriod; got != 20*time.Second {
		t.Errorf("maxContainerRestartPeriod: got %v, want 20s", got)
	}
}

// The defaults are upstream's.
func TestKubeletDefaults(t *testing.T) {
	for name, section := range map[string]string{"nothing": "", "zero": "  imageMinimumGCAge: 0s\n  imageMaximumGCAge: 0s\n"} {
		t.Run(name, func(t *testing.T) {
			got, err := loadKubelet(t, section)
			if err != nil {
				t.Fatal(err)
			}
			agent := kubeletConfigOf(t, got)
			if diff := cmp.Diff(agent.ImageGC, imagegc.Policy{HighThresholdPercent: 85, LowThresholdPercent: 80, MinAge: 2 * time.Minute}); diff != "" {
				t.Error(diff)
			}
			if agent.Shutdown != nil {
				t.Errorf("periods of a shutdown: %v", agent.Shutdown)
			}
			if diff := cmp.Diff(agent.LogRotation, logrotate.Policy{MaxSize: 10 << 20, MaxFiles: 5, Workers: 1, Interval: 10 * time.Second}); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestKubeletFieldsRejected(t *testing.T) {
	for name, test := range map[string]struct{ section, want string }{
		"not honoured":       {"  memoryManagerPolicy: Static\n", "line 4: kubelet.memoryManagerPolicy is a field of KubeletConfiguration that this version does not support"},
		"unknown":            {"  imageGCThreshold: 3\n", "line 4: kubelet.imageGCThreshold: unknown field"},
		"another case":       {"  imagegchighthresholdpercent: 3\n", `line 4: kubelet.imagegchighthresholdpercent: unknown field; did you mean "imageGCHighThresholdPercent"?`},
		"twice":              {"  containerLogMaxFiles: 3\n  containerLogMaxFiles: 4\n", "line 5: kubelet.containerLogMaxFiles: duplicate key, first written at line 4"},
		"a kind":             {"  kind: KubeletConfiguration\n", "kubelet.kind: remove it"},
		"a list":             {"  - a\n", "line 4: kubelet: expected a mapping, got a list"},
		"no duration":        {"  imageMinimumGCAge: soon\n", "line 4: kubelet.imageMinimumGCAge: expected a duration, got a string"},
		"text, not a number": {"  containerLogMaxFiles: many\n", "line 4: kubelet.containerLogMaxFiles: expected an integer, got a string"},
		"number, not text":   {"  imageMinimumGCAge: 5\n", "line 4: kubelet.imageMinimumGCAge: expected a duration, got a number"},
		"a CPU's number":     {"  reservedSystemCPUs: 0\n", "line 4: kubelet.reservedSystemCPUs: expected a string, got a number"},
		"no such field":      {"  shutdownGracePeriodByPodPriority: [{priority: 5, seconds: 4}]\n", `line 4: kubelet.shutdownGracePeriodByPodPriority[0].seconds: unknown field; did you mean "shutdownGracePeriodSeconds"?`},
		"anonymous":          {"  authentication: {anonymous: {enabled: true}}\n", "line 4: kubelet.authentication.anonymous: unknown field"},
		"numbers, not text":  {"  evictionHard: {memory.available: 1Gi, pid.available: 100}\n", "line 4: kubelet.evictionHard[pid.available]: expected a string, got a number"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := loadKubelet(t, test.section)
			if err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %v, want %q in it", err, test.want)
			}
		})
	}
}

// The validation rules are upstream's.
func TestKubeletSettingsValidated(t *testing.T) {
	for name, test := range map[string]struct{ section, want string }{
		"systemd":              {"cgroupDriver: systemd", `kubelet.cgroupDriver: "systemd" is not supported`},
		"another driver":       {"cgroupDriver: none", `kubelet.cgroupDriver: "none" is unknown`},
		"low is high":          {"imageGCLowThresholdPercent: 85", "imageGCLowThresholdPercent: 85 must be less than imageGCHighThresholdPercent, which is 85"},
		"high below default":   {"imageGCHighThresholdPercent: 70", "80 must be less than"},
		"high too high":        {"imageGCHighThresholdPercent: 101", "101 must be from 0 to 100"},
		"low negative":         {"imageGCLowThresholdPercent: -1", "-1 must be from 0 to 100"},
		"age negative":         {"imageMinimumGCAge: -1s", "imageMinimumGCAge: -1s must not be negative"},
		"max age negative":     {"imageMaximumGCAge: -1s", "imageMaximumGCAge: -1s must not be negative"},
		"max age is min age":   {"imageMaximumGCAge: 2m", "imageMaximumGCAge: 2m0s must be more than imageMinimumGCAge, which is 2m0s"},
		"sysctl of the host":   {"allowedUnsafeSysctls: [vm.swappiness]", `allowedUnsafeSysctls: the sysctls "vm.swappiness" are not known to be namespaced`},
		"too few users":        {"userNamespaces: {idsPerPod: 1000}", "userNamespaces.idsPerPod: 1000 must be a multiple of 65536"},
		"no quantity":          {"containerLogMaxSize: big", `containerLogMaxSize: "big" is not a size`},
		"size of nothing":      {`containerLogMaxSize: "0"`, "containerLogMaxSize: 0 would rotate"},
		"one file":             {"containerLogMaxFiles: 1", "containerLogMaxFiles: 1 must be at least"},
		"no worker":            {"containerLogMaxWorkers: 0", "containerLogMaxWorkers: 0 must be at least"},
		"reading all the time": {"fileCheckFrequency: 10ms", "fileCheckFrequency: 10ms must be at least"},
		"negative QPS":         {"registryPullQPS: -1", "registryPullQPS: -1 must be at least 0"},
		"negative burst":       {"registryBurst: -1", "registryBurst: -1 must be at least 0"},
		"no pulls":             {"maxParallelImagePulls: 0", "maxParallelImagePulls: 0 must be at least"},
		"parallel in a row":    {"{serializeImagePulls: true, maxParallelImagePulls: 2}", "maxParallelImagePulls: 2 conflicts with serializeImagePulls"},
		"no policy":            {"imagePullCredentialsVerificationPolicy: Maybe", `kubelet.imagePullCredentialsVerificationPolicy: "Maybe" is unknown`},
		"list without policy":  {"preloadedImagesVerificationAllowlist: [a]", "preloadedImagesVerificationAllowlist: requires"},
		"no pause":             {"crashLoopBackOff: {maxContainerRestartPeriod: 10ms}", "crashLoopBackOff.maxContainerRestartPeriod: 10ms must be at least 1s"},
		"no time for a start":  {"runtimeRequestTimeout: 10ms", "runtimeRequestTimeout: 10ms must be at least"},
		"no such strategy":     {"configMapAndSecretChangeDetectionStrategy: Poll", `configMapAndSecretChangeDetectionStrategy: "Poll" is unknown`},
		"critical is more":     {"shutdownGracePeriodCriticalPods: 5s", "shutdownGracePeriodCriticalPods: 5s must not exceed shutdownGracePeriod, which is 0s"},
		"no time to end":       {"shutdownGracePeriod: 10ms", "shutdownGracePeriod: 10ms must be 0, or 1s or more"},
		"both ways": {
			"shutdownGracePeriod: 10s\n  shutdownGracePeriodByPodPriority:\n  - {priority: 0, shutdownGracePeriodSeconds: 5}", "shutdownGracePeriodByPodPriority: cannot be combined with shutdownGracePeriod",
		},
		"a negative time": {
			"shutdownGracePeriodByPodPriority:\n  - {priority: 0, shutdownGracePeriodSeconds: -5}", "shutdownGracePeriodByPodPriority[0]: shutdownGracePeriodSeconds -5 must not be negative",
		},
		"a priority twice": {
			"shutdownGracePeriodByPodPriority:\n  - {priority: 7, shutdownGracePeriodSeconds: 5}\n  - {priority: 7, shutdownGracePeriodSeconds: 6}",
			"shutdownGracePeriodByPodPriority[1]: priority 7 is listed twice",
		},
		"half of a pair":       {"tlsCertFile: /etc/tls.crt", "kubelet.tlsCertFile: must be set together with tlsPrivateKeyFile"},
		"a relative path":      {"authentication: {x509: {clientCAFile: ca.crt}}", `kubelet.authentication.x509.clientCAFile: must be an absolute path`},
		"looking all the time": {"containerLogMonitorInterval: 1s", "containerLogMonitorInterval: 1s must be at least"},
	} {
		t.Run(name, func(t *testing.T) {
			settings, err := loadKubelet(t, "  "+test.section+"\n")
			if err != nil {
				t.Fatal(err)
			}
			cfg, err := Config{NodeName: "edge-1", Kubelet: settings}.Complete()
			if err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %+v, %v, want %q in the error", cfg.Kubelet, err, test.want)
			}
		})
	}
	settings, err := loadKubelet(t, "  containerLogMaxSize: \"-1\"\n")
	if errs := settings.validate(); err != nil || errs != nil {
		t.Errorf("no rotation: %v, %v", err, errs)
	}
}

// The list is passed on unchanged, and an unknown field in it is reported.
func TestShutdownByPriority(t *testing.T) {
	got, err := loadKubelet(t, "  shutdownGracePeriodByPodPriority:\n  - {priority: 1000, shutdownGracePeriodSeconds: 20}\n  - {priority: 0, shutdownGracePeriodSeconds: 10}\n")
	if err != nil {
		t.Fatal(err)
	}
	want := []nodeshutdown.Period{{Priority: 1000, Grace: 20 * time.Second}, {Priority: 0, Grace: 10 * time.Second}}
	if diff := cmp.Diff(kubeletConfigOf(t, got).Shutdown, want); diff != "" {
		t.Error(diff)
	}
	_, err = loadKubelet(t, "  shutdownGracePeriodByPodPriority:\n  - {priority: 0, seconds: 10}\n")
	if err == nil || !strings.Contains(err.Error(), "seconds: unknown field") {
		t.Errorf("got %v", err)
	}
}
