package container

import (
	"slices"
	"testing"
	"testing/fstest"
)

func TestKindOf(t *testing.T) {
	for name, test := range map[string]struct {
		files   []string
		environ string
		want    Kind
	}{
		"a host":              {files: []string{"/run/systemd/system"}, environ: "TERM=linux\x00"},
		"Docker":              {files: []string{"/.dockerenv"}, want: Application},
		"Podman":              {environ: "PATH=/bin\x00container=podman\x00", want: Application},
		"systemd in Podman":   {files: []string{"/run/.containerenv", "/run/systemd/system"}, want: System},
		"LXC":                 {environ: "container=lxc\x00", want: System},
		"LXC, without access": {files: []string{"/run/systemd/container"}, want: System},
	} {
		exists := func(path string) bool { return slices.Contains(test.files, path) }
		if got := kindOf(exists, []byte(test.environ)); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestReadLimits(t *testing.T) {
	for name, test := range map[string]struct {
		files map[string]string
		own   string
		want  Limits
	}{
		"a host with v2":    {files: map[string]string{"cpuset.cpus.effective": "0-7"}},
		"a host with v1":    {files: map[string]string{"memory/memory.limit_in_bytes": "9223372036854771712", "cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100000"}},
		"v2 without limits": {files: map[string]string{"memory.max": "max", "cpu.max": "max 100000"}},
		"v2":                {files: map[string]string{"memory.max": "1024", "cpu.max": "150000 100000"}, want: Limits{1024, 1500, ""}},
		"v1":                {files: map[string]string{"memory/memory.limit_in_bytes": "1024", "cpu/cpu.cfs_quota_us": "50000", "cpu/cpu.cfs_period_us": "100000"}, want: Limits{1024, 500, ""}},
		"memory.high":       {files: map[string]string{"memory.max": "2048", "memory.high": "1024"}, want: Limits{Memory: 1024}},
		"its own namespace": {
			map[string]string{"cgroup.controllers": "", "cgroup.type": "domain", "memory.max": "2048", "a.service/memory.max": "1024"},
			"0::/a.service",
			Limits{Memory: 2048},
		},
		"the host's namespace, v2": {
			map[string]string{"cgroup.controllers": "", "a/memory.max": "1024", "a/b/memory.max": "max", "a/b/cpu.max": "50000 100000"},
			"0::/a/b",
			Limits{1024, 500, "/a/b"},
		},
		"the host's hierarchy, v1": {
			map[string]string{"memory/release_agent": "", "memory/a/memory.limit_in_bytes": "1024"},
			"5:pids:/b\n4:memory:/a\n0::/c",
			Limits{1024, 0, "/a"},
		},
		"Docker's subtree, v1": {map[string]string{"memory/memory.limit_in_bytes": "1024"}, "4:memory:/docker/a", Limits{Memory: 1024}},
		"a set of CPUs":        {files: map[string]string{"cpu.max": "400000 100000", "cpuset.cpus.effective": "1,3"}, want: Limits{MilliCPU: 2000}},
	} {
		sys := fstest.MapFS{"devices/system/cpu/online": {Data: []byte("0-7\n")}}
		for file, text := range test.files {
			sys["fs/cgroup/"+file] = &fstest.MapFile{Data: []byte(text + "\n")}
		}
		if got := readLimits(sys, test.own); got != test.want {
			t.Errorf("%s: got %+v, want %+v", name, got, test.want)
		}
	}
}
