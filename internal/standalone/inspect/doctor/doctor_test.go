package doctor

import (
	"context"
	"errors"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/boltfile"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// healthyHost is a Debian host with cgroup v2 and no findings.
func healthyHost() Host {
	return Host{
		Config:       Config{RuntimeDir: "/usr/libexec/holdfast", RuntimeRemedy: "reinstall Holdfast"},
		Kernel:       Kernel{PageSize: 4 << 10},
		Capabilities: 1<<41 - 1,
		Programs:     []Program{{Name: "containerd", Version: "containerd v2.4.2"}, {Name: "cni/bridge"}},
		Cgroups:      Cgroups{V2: strings.Fields("cpuset cpu io memory hugetlb pids"), V2Only: true, V2Mounted: true, Known: true},
		Memory:       4 << 30,
		Now:          time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC),
		Disk:         Disk{Path: "/var/lib", Type: "ext4", Free: 50 << 30, FreeFiles: 1e6, Persistent: true},
		Ports:        []Port{{Name: "--api-port", Number: 6443}, {Name: "--kubelet-port", Number: 10250}},
		Forwarding:   "1", Iptables: Program{Path: "/usr/sbin/iptables", Version: "iptables v1.8.9"}, ForwardPolicy: "ACCEPT",
		Filesystems: "nodev\tproc\n\text4\n", Modules: "kernel/fs/overlayfs/overlay.ko.xz: \nkernel/net/bridge/bridge.ko\n",
		SharedRoot: true, LowersOOMScore: true, Seccomp: true, AppArmor: true, UserNamespaces: 15000, InotifyWatches: 65536, InotifyInstances: 1024, PIDs: 32768, OpenFiles: 65536,
		Nameservers: []string{"192.0.2.1"},
	}
}

func TestHealthyHost(t *testing.T) {
	for _, f := range Evaluate(healthyHost()) {
		if f.Level != OK {
			t.Errorf("%+v", f)
		}
	}
}

func TestRemedyOfLargePages(t *testing.T) {
	for release, want := range map[string]bool{"6.12.47+rpt-rpi-2712": true, "6.12.0-55.el10.aarch64+64k": false} {
		remedy := pageSize(Host{Kernel: Kernel{Release: release, PageSize: 16 << 10}}).Remedy
		if got := strings.Contains(string(remedy), "kernel8.img"); got != want {
			t.Errorf("%s: got the remedy %q", release, remedy)
		}
	}
}

func TestBusyBoxApplets(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	if got := busyBoxApplets("cp"); len(got) > 0 {
		t.Errorf("without any program: got %q", got)
	}

	for _, err := range []error{
		os.WriteFile(dir+"/busybox", nil, 0o755), os.WriteFile(dir+"/own", nil, 0o755), os.Symlink("busybox", dir+"/cp"), os.Link(dir+"/busybox", dir+"/tar"),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	if got, want := busyBoxApplets("cp", "tar", "own", "missing"), []string{"cp", "tar"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestEvaluate changes one fact of a healthy host and expects exactly one finding.
func TestEvaluate(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*Host)
		id     string
		level  Level
		found  string // a substring
	}{
		{"not root", func(h *Host) { h.EUID, h.Capabilities = 1000, 0 }, "root", Error, "user 1000"},
		{"in a container", func(h *Host) { h.Capabilities &^= 1 << 21 }, "capabilities", Error, "CAP_SYS_ADMIN"},
		{"no CAP_SYS_RESOURCE", func(h *Host) { h.LowersOOMScore = false }, "oom-scores", Note, "CAP_SYS_RESOURCE"},
		{"ZFS before 2.2", func(h *Host) { h.Tries.Overlay = unix.EINVAL }, "overlay", Error, "invalid argument"},
		{"read-only cgroups", func(h *Host) { h.Tries.Controllers = unix.EROFS }, "cgroups", Error, "read-only"},
		{"no nesting", func(h *Host) { h.Tries.Namespaces = unix.EPERM }, "namespaces", Error, "not permitted"},
		{"no xt_ modules", func(h *Host) { h.Tries.Rules = unix.ENOENT }, "iptables", Error, "cannot add a rule"},
		{"no xt_statistic", func(h *Host) { h.Tries.Balancing = unix.ENOENT }, "iptables", Warning, "cannot add a rule"},
		{"no bridge or netdev family", func(h *Host) { h.Tries.Guard = unix.EOPNOTSUPP }, "policy-guard", Note, "not supported"},
		{"no veth", func(h *Host) { h.Tries.Network = unix.EOPNOTSUPP }, "pod-network", Error, "not supported"},
		{"a read-only root filesystem", func(h *Host) { h.Tries.CNIState = unix.EROFS }, "cni-state", Error, "/var/lib/cni"},
		{"confined by AppArmor", func(h *Host) { h.Tries.AppArmor = unix.EACCES }, "apparmor", Error, "cannot be loaded"},
		{"a private root mount", func(h *Host) { h.SharedRoot = false }, "mount-propagation", Note, "not a shared"},
		{"a small container", func(h *Host) { h.Limits.Memory = 128 << 20 }, "memory", Warning, "128 MiB"},
		{"no runtime directory", func(h *Host) { h.RuntimeDir, h.RuntimeErr = "", errors.New("no containerd beside the binary") }, "runtime", Error, "beside"},
		{"a damaged database", func(h *Host) { h.DatabaseErr = boltfile.ErrDamaged }, "runtime-database", Warning, "damaged"},
		{"a damaged database under pods", func(h *Host) { h.DatabaseErr, h.PodsRun = boltfile.ErrDamaged, true }, "runtime-database", Error, "damaged"},
		{"an unreadable database", func(h *Host) { h.DatabaseErr = unix.EIO }, "runtime-database", Error, "input/output"},
		{"a plugin is missing", func(h *Host) { h.Programs[1].Err = os.ErrNotExist }, "runtime", Error, "cni/bridge"},
		{"cgroup v1", func(h *Host) { h.Cgroups = Cgroups{V1: strings.Fields("blkio cpu memory pids"), Known: true} }, "cgroups", Note, "cgroup v1"},
		{
			"hybrid", func(h *Host) {
				h.Cgroups = Cgroups{V1: strings.Fields("blkio cpu memory pids"), V2Mounted: true, Known: true}
			}, "cgroups", Note, "cgroup hybrid",
		},
		{"memory is off at boot", func(h *Host) { h.Cgroups.V2 = strings.Fields("cpuset cpu io pids") }, "cgroups", Error, "lacks memory"},
		{"no cpuset", func(h *Host) { h.Cgroups.V2 = strings.Fields("cpu io memory hugetlb pids") }, "cgroups", Note, "lacks cpuset"},
		{"no cgroups", func(h *Host) { h.Cgroups = Cgroups{} }, "cgroups", Error, "no cgroup hierarchy"},
		{"swap", func(h *Host) { h.Swap = 1 << 30 }, "swap", Note, "1024 MiB"},
		{"little memory", func(h *Host) { h.Memory = 128 << 20 }, "memory", Warning, "128 MiB"},
		{"clock of 1970", func(h *Host) { h.Now = time.Unix(100, 0) }, "clock", Warning, "1970"},
		{"no time service", func(h *Host) { h.Unsynced = true }, "time-service", Note, "clock"},
		{"5 MiB free", func(h *Host) { h.Disk.Free = 5 << 20 }, "disk", Error, "5 MiB"},
		{"1 GiB free", func(h *Host) { h.Disk.Free = 1 << 30 }, "disk", Warning, "1024 MiB"},
		{"read-only root", func(h *Host) { h.Disk.ReadOnly = true }, "disk", Error, "read-only"},
		{"noexec", func(h *Host) { h.Disk.NoExec = true }, "disk", Error, "noexec"},
		{"nodev", func(h *Host) { h.Disk.NoDev = true }, "disk", Warning, "nodev"},
		{"in memory", func(h *Host) { h.Disk.Type, h.Disk.Persistent = "tmpfs", false }, "disk", Warning, "tmpfs"},
		{"disk that fails", func(h *Host) { h.Disk = Disk{Path: "/srv", Err: errors.New("input/output error")} }, "disk", Error, "/srv: input/output error"},
		{"no inodes", func(h *Host) { h.Disk.FreeFiles = 12 }, "inodes", Warning, "12 free"},
		{"on an overlay", func(h *Host) { h.Disk.Type = "overlay" }, "overlay", Error, "is overlay"},
		{"kernel without overlay", func(h *Host) { h.Modules = "kernel/net/bridge/bridge.ko\n" }, "overlay", Error, "no overlay"},
		{"kernel without bridge", func(h *Host) { h.Modules = "kernel/fs/overlayfs/overlay.ko\n" }, "bridge", Error, "no bridge"},
		{"port taken", func(h *Host) { h.Ports[0].Owner = "k3s (PID 7)" }, "port-api", Error, "6443 is taken by k3s (PID 7)"},
		{"no forwarding", func(h *Host) { h.Forwarding = "0" }, "ip-forward", Note, "off"},
		{"no iptables", func(h *Host) { h.Iptables = Program{Err: os.ErrNotExist} }, "iptables", Error, "not found"},
		{"iptables without its modules", func(h *Host) { h.Iptables.Err = errors.New("exit status 3") }, "iptables", Error, "exit status 3"},
		{"Docker", func(h *Host) { h.ForwardPolicy = "DROP" }, "forward-policy", Note, "DROP"},
		{"Docker runs", func(h *Host) { h.Neighbours = []string{"dockerd (PID 5)"} }, "neighbours", Note, "dockerd (PID 5)"},
		{"no seccomp", func(h *Host) { h.Seccomp = false }, "seccomp", Warning, "seccomp"},
		{"outdated AppArmor profile", func(h *Host) { h.OutdatedProfile = true }, "apparmor", Warning, "is outdated"},
		{"no AppArmor", func(h *Host) { h.AppArmor = false }, "apparmor", Note, "off"},
		{"SELinux", func(h *Host) { h.EnforcesSELinux = true }, "selinux", Note, "hostPath"},
		{"SELinux with an external runtime", func(h *Host) { h.EnforcesSELinux, h.Endpoint = true, "/run/crio.sock" }, "network", Note, "external"},
		{"large pages", func(h *Host) { h.Kernel.PageSize = 16 << 10 }, "page-size", Note, "16 KiB"},
		{"no user namespaces", func(h *Host) { h.UserNamespaces = 0 }, "user-namespaces", Note, "none"},
		{"backups without FUSE", func(h *Host) { h.HasScheduledBackups, h.Tries.FUSE = true, unix.ENODEV }, "fuse", Warning, "no such device"},
		{"few watches", func(h *Host) { h.InotifyWatches = 100 }, "inotify", Warning, "100 watches"},
		{"no inotify", func(h *Host) { h.InotifyWatches = -1 }, "inotify", Warning, "no inotify"},
		{"few processes", func(h *Host) { h.PIDs = 1000 }, "pids", Warning, "1000"},
		{"the kernel's limit on open files", func(h *Host) { h.OpenFiles = 4096 }, "open-files", Warning, "4096"},
		{"few open files", func(h *Host) { h.OpenFiles = 1024 }, "open-files", Warning, "1024"},
		{"BusyBox", func(h *Host) { h.BusyBox = []string{"cp", "tar"} }, "copy-tools", Warning, "cp and tar"},
		{"no DNS", func(h *Host) { h.Nameservers = nil }, "dns", Note, "no server"},
		{"DNS stub", func(h *Host) { h.Nameservers = []string{"127.0.0.53"} }, "dns", Note, "127.0.0.53"},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := healthyHost()
			c.change(&h)
			var wrong []Finding
			for _, f := range Evaluate(h) {
				if f.Level != OK {
					wrong = append(wrong, f)
				}
			}
			if len(wrong) != 1 || wrong[0].ID != c.id || wrong[0].Level != c.level || !strings.Contains(wrong[0].Found, c.found) {
				t.Fatalf("got %+v, want one finding %s of level %s about %q", wrong, c.id, c.level, c.found)
			}
			f := wrong[0]
			lacksRemedy := f.Level != Note && f.Remedy == ""
			if f.Why == "" || lacksRemedy {
				t.Errorf("no reason or remedy: %+v", f)
			}
		})
	}
}

func TestExternalRuntime(t *testing.T) {
	h := healthyHost()
	h.Endpoint, h.RuntimeDir, h.Programs = "unix:///run/containerd/containerd.sock", "", nil
	h.Runtime = Endpoint{Name: "containerd", Version: "1.6.20", API: "v1"}
	h.Iptables, h.Forwarding = Program{Err: os.ErrNotExist}, "0" // irrelevant with an external runtime
	if worst := Worst(Evaluate(h)); worst != Note {
		t.Errorf("got %s, want a note about the network: %+v", worst, Evaluate(h))
	}
	h.Runtime.API = "v1alpha2"
	if worst := Worst(Evaluate(h)); worst != Error {
		t.Errorf("an old CRI: got %s", worst)
	}
	h.Runtime = Endpoint{Err: errors.New("connection refused")}
	if worst := Worst(Evaluate(h)); worst != Error {
		t.Errorf("a runtime that does not answer: got %s", worst)
	}
}

func TestRunningNodeOwnsItsPorts(t *testing.T) {
	h := healthyHost()
	h.Ports[0].Owner, h.Ports[0].Ours = "holdfast (PID 9)", true
	if worst := Worst(Evaluate(h)); worst != OK {
		t.Errorf("got %s", worst)
	}
}

func TestIDsAreUnique(t *testing.T) {
	seen := map[string]bool{}
	for _, f := range Evaluate(healthyHost()) {
		if seen[f.ID] {
			t.Errorf("%s twice", f.ID)
		}
		seen[f.ID] = true
	}
}

// TestRead must work on any host.
func TestRead(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	port := l.Addr().(*net.TCPAddr).Port
	h := Read(t.Context(), Config{Root: t.TempDir() + "/later/still", NodePID: os.Getpid(), KubeletPort: port}, time.Now())
	if h.Memory == 0 || h.Filesystems == "" || h.Disk.Free == 0 || h.Disk.Err != nil || h.OpenFiles == 0 {
		t.Errorf("got %+v", h)
	}
	want := []Port{{Name: "--kubelet-port", Number: port, Owner: describe(os.Getpid()), Ours: true}}
	if diff := cmp.Diff(want, h.Ports); diff != "" {
		t.Error(diff)
	}
}

func TestPrograms(t *testing.T) {
	dir := t.TempDir()
	for name, mode := range map[string]os.FileMode{"runc": 0o755, "ctr": 0o644, "shim": 0o755} {
		if err := os.WriteFile(dir+"/"+name, []byte("#!/bin/sh\necho runc version 1.5.3\necho more\n"), mode); err != nil {
			t.Fatal(err)
		}
	}
	got := runtimePrograms(dir, []string{"runc", "ctr", "shim", "gone"})
	queryVersions(t.Context(), got)
	if p := got[0]; p.Err != nil || p.Version != "runc version 1.5.3" {
		t.Errorf("runc: %+v", p)
	}
	if p := got[1]; !errors.Is(p.Err, os.ErrPermission) {
		t.Errorf("ctr, which may not be run: %+v", p)
	}
	if p := got[2]; p.Err != nil {
		t.Errorf("shim: %+v", p)
	}
	if p := got[3]; !errors.Is(p.Err, os.ErrNotExist) {
		t.Errorf("gone: %+v", p)
	}
}

func TestQueryRuntime(t *testing.T) {
	if e := queryRuntime(t.Context(), "unix://"+t.TempDir()+"/none.sock"); e.Err == nil {
		t.Errorf("got %+v of a socket that is not there", e)
	}
	hung := filepath.Join(t.TempDir(), "hung.sock")
	l, err := new(net.ListenConfig).Listen(t.Context(), "unix", hung)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if e := queryRuntime(ctx, "unix://"+hung); e.Err == nil || !strings.Contains(e.Err.Error(), "no response") {
		t.Errorf("got %+v of a socket that nobody answers at", e)
	}
}

func TestParsers(t *testing.T) {
	const controllers = "#subsys_name\thierarchy\ncpu\t1\ncpuacct\t1\nmemory\t2\n"
	mounts, err := mounttable.Parse(strings.NewReader(strings.Join([]string{
		"30 20 0:26 / /sys/fs/cgroup ro - tmpfs tmpfs ro,mode=755",
		"31 30 0:27 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw",
		"32 30 0:28 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct",
		"33 30 0:29 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory", "",
	}, "\n")), nil)
	if err != nil {
		t.Fatal(err)
	}
	want := Cgroups{V1: []string{"cpu", "cpuacct", "memory"}, V2Mounted: true, Known: true}
	if diff := cmp.Diff(want, cgroups(mounts, controllers, "")); diff != "" {
		t.Error("hybrid:", diff)
	}
	want = Cgroups{V2: []string{"cpu", "memory"}, V2Only: true, V2Mounted: true, Known: true}
	if diff := cmp.Diff(want, cgroups([]*mountinfo.Info{{Mountpoint: "/sys/fs/cgroup", FSType: "cgroup2"}}, "", "cpu memory\n")); diff != "" {
		t.Error("v2:", diff)
	}
	if mem, swap := memory(); mem <= 0 {
		t.Errorf("memory: %d, %d", mem, swap)
	}
	table := "  sl  local_address rem_address st\n" +
		"   0: 0100007F:192B 00000000:0000 0A 0:0 0:0 0 0 0 4711 1\n" +
		"   1: 0100007F:01BB 00000000:0000 01 0:0 0:0 0 0 0 4712 1\n"
	if got := listeners(table); !maps.Equal(got, map[string]int{"4711": 6443}) {
		t.Errorf("listeners: %v", got)
	}
	for list, want := range map[string]bool{
		"kernel/net/br_netfilter.ko.zst: kernel/net/bridge.ko": true, "br_netfilter 32768 0 - Live": true, "kernel/net/br-netfilter.ko": true, "kernel/net/br_netfilterx.ko": false,
	} {
		if got := hasModule(list+"\n", "br_netfilter"); got != want {
			t.Errorf("hasModule(%q): %v", list, got)
		}
	}
}

// TestDisk uses filesystems that every host has.
func TestDisk(t *testing.T) {
	if d := disk("/proc/none/at/all"); d.Path != "/proc" || d.Err != nil {
		t.Errorf("got %+v", d)
	}
	if d := disk("/proc/1/comm/below"); d.Err == nil {
		t.Errorf("below a file: got %+v", d)
	}
	if filesystems[unix.TMPFS_MAGIC] != "tmpfs" {
		t.Error("tmpfs has no name")
	}
}

func TestInotifyRemedyLowersNoLimit(t *testing.T) {
	got := inotify(Host{InotifyWatches: 500000, InotifyInstances: 8}).Remedy
	if want := "sysctl fs.inotify.max_user_watches=500000 fs.inotify.max_user_instances=1024"; string(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// FuzzParsers checks that no procfs content causes a panic.
func FuzzParsers(f *testing.F) {
	f.Add("31 30 0:27 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n")
	f.Add("   0: 0100007F:192B 00000000:0000 0A 0:0 0:0 0 0 0 4711 1\n")
	f.Fuzz(func(t *testing.T, s string) {
		mounts, _ := mounttable.Parse(strings.NewReader(s), nil) // empty on error
		cgroups(mounts, s, s)
		hasModule(s, "overlay")
		for inode, port := range listeners(s) {
			if inode == "" || port < 0 || port > 65535 {
				t.Errorf("socket %q listens on %d", inode, port)
			}
		}
	})
}
