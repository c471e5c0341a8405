package standalone

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/hoststats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/volumeplugin"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

func TestDefaultsOfNewAndUpgradedNodes(t *testing.T) {
	type decisions struct{ preempts, label, rollsBack, followsLimits, warnsOfLimits, pins bool }
	allSetTo := func(value bool) nodeconfig.Config {
		return nodeconfig.Config{Preemption: &value, AutomaticRollback: &value, FollowContainerLimits: &value, PinImages: &value}
	}
	for name, test := range map[string]struct {
		generation int
		cfg        nodeconfig.Config
		want       decisions
	}{
		"created by 0.2.0": {
			want: decisions{warnsOfLimits: true},
		},
		"created by 0.3.0": {
			generation: instance.DefaultsOf030,
			want:       decisions{preempts: true, label: true, warnsOfLimits: true},
		},
		"created by 0.4.0": {
			generation: instance.DefaultsOf040,
			want:       decisions{preempts: true, label: true, rollsBack: true, followsLimits: true, warnsOfLimits: true},
		},
		"created by 0.5.0": {
			generation: instance.DefaultsOf050,
			want:       decisions{preempts: true, label: true, rollsBack: true, followsLimits: true, pins: true},
		},
		"an upgraded node opts in": {
			cfg:  allSetTo(true),
			want: decisions{preempts: true, rollsBack: true, followsLimits: true, pins: true},
		},
		"an upgraded node confirms its defaults": {
			cfg: allSetTo(false),
		},
		"a new node opts out": {
			generation: instance.DefaultsOf050,
			cfg:        allSetTo(false),
			want:       decisions{label: true},
		},
	} {
		e := &environment{cfg: test.cfg, in: &instance.Instance{Defaults: test.generation}}
		got := decisions{
			preempts:      e.cfg.PreemptsPods(e.in),
			label:         e.hasControlPlaneLabel(),
			rollsBack:     e.rollsBackAutomatically(),
			followsLimits: e.containerLimits() != nil,
			warnsOfLimits: e.ignoresContainerLimitsByDefault(),
			pins:          e.pinsImages(),
		}
		if got != test.want {
			t.Errorf("%s: got %+v, want %+v", name, got, test.want)
		}
	}
}

func TestMemoryModelOfNewAndUpgradedNodes(t *testing.T) {
	for name, test := range map[string]struct {
		generation int
		setting    *bool
		want       hoststats.MemoryModel
		warns      bool
	}{
		"created by 0.5.0":          {instance.DefaultsOf050, nil, hoststats.WithoutCache, true},
		"an upgraded node opts in":  {instance.DefaultsOf050, new(true), hoststats.KernelEstimate, false},
		"an upgraded node opts out": {instance.DefaultsOf050, new(false), hoststats.WithoutCache, false},
		"a new node":                {instance.DefaultsOf060, nil, hoststats.KernelEstimate, false},
		"a new node opts out":       {instance.DefaultsOf060, new(false), hoststats.WithoutCache, false},
	} {
		e := &environment{cfg: nodeconfig.Config{UseMemAvailable: test.setting}, in: &instance.Instance{Defaults: test.generation}}
		if got, warns := e.memoryModel(), e.ignoresMemAvailableByDefault(); got != test.want || warns != test.warns {
			t.Errorf("%s: got model %d and warning %t, want %d and %t", name, got, warns, test.want, test.warns)
		}
	}
}

func TestClaimsLogPaths(t *testing.T) {
	for name, test := range map[string]struct {
		root    string
		setting *bool
		want    bool
	}{
		"the default root":             {root: instance.DefaultRoot, want: true},
		"another root":                 {root: "/srv/node"},
		"the default root, turned off": {root: instance.DefaultRoot, setting: new(false)},
		"another root, turned on":      {root: "/srv/node", setting: new(true), want: true},
	} {
		e := &environment{cfg: nodeconfig.Config{StandardPaths: test.setting}, in: &instance.Instance{Root: test.root}}
		if got := e.claimsLogPaths(); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

func TestWaitForDevices(t *testing.T) {
	for name, test := range map[string]struct {
		generation int
		setting    *bool
		want       volumeplugin.DevicePolicy
	}{
		"new node":                 {instance.DefaultsOf0110, nil, volumeplugin.AwaitDevices},
		"upgraded node":            {instance.DefaultsOf090, nil, volumeplugin.AwaitSeenDevices},
		"an upgraded node opts in": {instance.DefaultsOf090, new(true), volumeplugin.AwaitDevices},
	} {
		e := &environment{cfg: nodeconfig.Config{WaitForDevices: test.setting}, in: &instance.Instance{Defaults: test.generation}}
		if got := e.devicePolicy(); got != test.want {
			t.Errorf("%s: got the policy %d, want %d", name, got, test.want)
		}
	}
}

func TestStrictSubPathExpr(t *testing.T) {
	for name, test := range map[string]struct {
		generation int
		setting    *bool
		want       bool
	}{
		"new node":                 {instance.DefaultsOf090, nil, true},
		"upgraded node":            {instance.DefaultsOf080, nil, false},
		"an upgraded node opts in": {instance.DefaultsOf080, new(true), true},
	} {
		e := &environment{cfg: nodeconfig.Config{StrictSubPathExpr: test.setting}, in: &instance.Instance{Defaults: test.generation}}
		if got := e.cfg.RejectsEmptySubPathVariables(e.in); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}
