package nodeconfig

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/eviction"
)

func TestEvictionSettings(t *testing.T) {
	got, err := loadKubelet(t, `  evictionHard: {memory.available: 200Mi, nodefs.available: 0%}
  mergeDefaultEvictionSettings: true
  evictionSoft: {pid.available: 20%}
  evictionSoftGracePeriod: {pid.available: 90s}
  evictionMinimumReclaim: {memory.available: 50Mi}
  evictionPressureTransitionPeriod: 30s
  evictionMaxPodGracePeriod: 60
  podPidsLimit: 1000
`)
	if err != nil {
		t.Fatal(err)
	}
	agent := kubeletConfigOf(t, got)
	want, err := eviction.Parse(eviction.Settings{
		Hard: map[string]string{"memory.available": "200Mi", "nodefs.available": "0%"}, MergeDefaults: true,
		Soft: map[string]string{"pid.available": "20%"}, SoftGracePeriod: map[string]string{"pid.available": "90s"},
		MinimumReclaim: map[string]string{"memory.available": "50Mi"}, TransitionPeriod: 30 * time.Second, MaxPodGracePeriod: 60,
	})
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(agent.Eviction, want) {
		t.Errorf("policy %+v, want %+v", agent.Eviction, want)
	}
	if agent.PodPidsLimit != 1000 {
		t.Errorf("podPidsLimit %d", agent.PodPidsLimit)
	}
	none, err := loadKubelet(t, "  evictionHard: {}\n")
	if err != nil {
		t.Fatal(err)
	}
	if policy := kubeletConfigOf(t, none).Eviction; reflect.DeepEqual(policy, eviction.DefaultPolicy()) {
		t.Errorf("no thresholds: %+v", policy)
	}
	defaults, err := loadKubelet(t, "")
	if err != nil {
		t.Fatal(err)
	}
	if agent := kubeletConfigOf(t, defaults); !reflect.DeepEqual(agent.Eviction, eviction.DefaultPolicy()) || agent.PodPidsLimit != -1 {
		t.Errorf("defaults: %+v, podPidsLimit %d", agent.Eviction, agent.PodPidsLimit)
	}
}

func TestEvictionSettingsValidated(t *testing.T) {
	for name, test := range map[string]struct{ section, want string }{
		"pids of nobody":      {"podPidsLimit: -2", "kubelet.podPidsLimit: -2 is invalid"},
		"no signal":           {"evictionHard: {memory.free: 1Gi}", `kubelet.evictionHard: unsupported eviction signal "memory.free"`},
		"no amount":           {"evictionHard: {memory.available: little}", `kubelet.evictionHard: memory.available: "little" is not a quantity`},
		"soft without a time": {"evictionSoft: {memory.available: 1Gi}", "kubelet.evictionSoftGracePeriod: the soft threshold of memory.available needs a grace period"},
		"no minimum":          {"evictionMinimumReclaim: {nodefs.available: 0%}", `kubelet.evictionMinimumReclaim: nodefs.available: "0%" must be more than 0%`},
		"transition negative": {"evictionPressureTransitionPeriod: -1s", "kubelet.evictionPressureTransitionPeriod -1s must not be negative"},
		"grace negative":      {"evictionMaxPodGracePeriod: -1", "kubelet.evictionMaxPodGracePeriod -1 must not be negative"},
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
}

func TestThresholdOfLargeDisk(t *testing.T) {
	for name, test := range map[string]struct {
		hard       map[string]string
		size, want int64 // GiB
	}{
		"large disk": {nil, 1000, 15},
		"small disk": {nil, 20, 3},
		"configured": {map[string]string{"nodefs.available": "10%"}, 1000, 100},
		"none":       {map[string]string{}, 1000, 0},
	} {
		var c Config
		c.Kubelet.EvictionHard = test.hard
		if got := c.DiskEvictionThreshold(test.size<<30) >> 30; got != test.want {
			t.Errorf("%s: got %d GiB, want %d", name, got, test.want)
		}
	}
}

func TestThresholdOfSmallHost(t *testing.T) {
	for name, test := range map[string]struct {
		config Config
		memory int64 // MiB
		want   string
	}{
		"small host":   {Config{}, 470, "47Mi"},
		"large host":   {Config{}, 4000, "100Mi"},
		"unknown size": {Config{}, 0, "100Mi"},
		"configured":   {withHardThresholds(map[string]string{"memory.available": "100Mi"}), 470, "100Mi"},
		"none":         {withHardThresholds(map[string]string{}), 470, ""},
	} {
		hard := test.config.hardThresholds(hostSize{memory: test.memory << 20})
		if got := hard["memory.available"]; got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func withHardThresholds(hard map[string]string) (c Config) {
	c.Kubelet.EvictionHard = hard
	return c
}
