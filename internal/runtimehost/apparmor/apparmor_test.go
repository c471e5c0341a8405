package apparmor

import (
	"maps"
	"slices"
	"testing"
	"testing/fstest"
)

func TestOutdated(t *testing.T) {
	const stacked = Profile + "//&unconfined"
	for _, c := range []struct {
		name, setting string
		peers         []string // those that the loaded profile may signal
		want          bool
	}{
		{"containerd 2.4.2 on Ubuntu", "1\n", []string{Profile}, true},
		{"containerd 2.4.3 on Ubuntu", "1\n", []string{Profile, stacked}, false},
		{"a rule for each label", "1\n", []string{Profile, "unconfined"}, false},
		{"not loaded, or the query fails", "1\n", nil, false},
		{"the setting is off", "0\n", []string{Profile}, false},
		{"the kernel has no such setting", "", []string{Profile}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := outdated(c.setting, func(peer string) bool { return slices.Contains(c.peers, peer) })
			if got != c.want {
				t.Errorf("got %t, want %t", got, c.want)
			}
		})
	}
}

func TestCheckUnshared(t *testing.T) {
	const (
		confined = Profile + "//&unconfined (mixed)\n"
		foreign  = "process 30 uses it, and is not in a pod of this node"
	)
	host := map[string]string{
		"etc/apparmor.d/runc":              "profile runc /usr/sbin/runc flags=(unconfined) {\n}\n",
		"etc/apparmor.d/abstractions/base": "signal (receive) peer=unconfined,\n",
		"proc/1/attr/apparmor/current":     "unconfined\n",
		"proc/1/cgroup":                    "0::/init.scope\n",
		"proc/20/attr/apparmor/current":    confined,
		"proc/20/cgroup":                   "0::/holdfast-a1/kubepods/besteffort/pod1/c1\n",
	}
	for _, c := range []struct {
		name  string
		files map[string]string // in addition to the host's
		want  string
	}{
		{"only this node's pods", nil, ""},
		{"a container of Docker", map[string]string{
			"proc/30/attr/apparmor/current": "docker-default (enforce)\n", "proc/30/cgroup": "0::/system.slice/docker-1.scope\n",
		}, ""},
		{"a pod of another containerd", map[string]string{
			"proc/30/attr/apparmor/current": confined, "proc/30/cgroup": "0::/kubepods.slice/cri-containerd-1.scope\n",
		}, foreign},
		{"a pod of another node, on an old kernel", map[string]string{
			"proc/30/attr/current": Profile + " (enforce)\n", "proc/30/cgroup": "4:memory:/holdfast-a12/kubepods/pod2/c2\n",
		}, foreign},
		{"a process that exits meanwhile", map[string]string{"proc/30/attr/apparmor/current": confined}, ""},
		{"the administrator's own profile", map[string]string{
			"etc/apparmor.d/pods": "#include <tunables/global>\nprofile " + Profile + " flags=(attach_disconnected) {\n}\n",
		}, "/etc/apparmor.d/pods defines it"},
		{"a profile that only mentions it", map[string]string{
			"etc/apparmor.d/agent": "profile agent {\n  ptrace peer=" + Profile + ",\n}\n",
		}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			files := maps.Clone(host)
			maps.Copy(files, c.files)
			root := fstest.MapFS{}
			for name, text := range files {
				root[name] = &fstest.MapFile{Data: []byte(text)}
			}

			got := ""
			if err := checkUnshared(root, "/holdfast-a1"); err != nil {
				got = err.Error()
			}
			if got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
