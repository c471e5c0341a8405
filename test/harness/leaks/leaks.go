// Package leaks finds resources that a node leaked on its host: those of deleted pods while it runs
// (Left), and any at all after it was uninstalled (Gone). It is for tests of real nodes.
//
// It inspects only the kernel, the runtime and the disk, and needs no baseline: each resource names
// its owner, a pod or a container, and is a leak if that owner does not exist. A resource that is
// being created or removed also looks like a leak, so callers should retry for a while.
package leaks

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// A Node identifies the node to inspect.
type Node struct {
	Instance *instance.Instance
	// Ctr is the ctr binary of the node's private containerd.
	Ctr string
	// Endpoint is the socket of an external runtime, whose files and network are not inspected.
	// Empty means the private containerd.
	Endpoint string
	// NetNS is the name of the node's network namespace. Empty means the host's.
	NetNS string
}

// imageVolume matches the path at which containerd mounts an image for a sandbox: the sandbox ID
// followed by the image digest.
var imageVolume = regexp.MustCompile(`(/image-volumes/[0-9a-f]{64})/[0-9a-f]{64}\b`)

// wholeID matches a full container or sandbox ID.
var wholeID = regexp.MustCompile(`\b[0-9a-f]{64}\b`)

// leadingID matches such an ID at the start of a line. The names of image layers have a prefix.
var leadingID = regexp.MustCompile(`(?m)^[0-9a-f]{64}\b`)

// podOf matches the pod UID in the path of a pod's directory or cgroup.
var podOf = regexp.MustCompile(`(?:/kubelet/pods/|/kubepods/(?:burstable/|besteffort/)?pod)([^/]+)`)

// Left returns one line for each resource that belongs to none of pods.
func Left(ctx context.Context, n Node, pods []types.UID) ([]string, error) {
	socket := strings.TrimPrefix(n.Endpoint, "unix://")
	if socket == "" {
		socket = n.Instance.Run("containerd.sock")
	}
	known, left, err := queryRuntime(ctx, socket, pods)
	if err != nil {
		return nil, err
	}
	l := &scan{node: n, owners: *known, found: left}
	l.mounts()
	l.directories()
	l.cgroups()
	l.files()
	if n.Endpoint == "" {
		l.processes()
		l.network(ctx)
		l.snapshots(ctx)
	}
	slices.Sort(l.found)
	return l.found, errors.Join(l.errs...)
}

// A scan accumulates the leaks and errors of one inspection.
type scan struct {
	node   Node
	owners owners
	found  []string
	errs   []error
}

func (l *scan) leak(format string, args ...any) {
	l.found = append(l.found, fmt.Sprintf(format, args...))
}

// check reports path as a leak if it names a pod or container that does not exist.
func (l *scan) check(what, path string) {
	for _, id := range wholeID.FindAllString(imageVolume.ReplaceAllString(path, "$1"), -1) {
		if !l.owners.ids[id] {
			l.leak("%s %s: no such container", what, path)
			return
		}
	}
	if m := podOf.FindStringSubmatch(path); m != nil && !l.owners.pods[types.UID(m[1])] {
		l.leak("%s %s: no such pod", what, path)
	}
}

// below reports whether path is under the node's root or run directory.
func (l *scan) below(path string) bool {
	in := l.node.Instance
	return strings.HasPrefix(path, in.Root+"/") || strings.HasPrefix(path, in.Run()+"/")
}

func (l *scan) mounts() {
	points, err := mountPoints()
	l.errs = append(l.errs, err)
	seen := map[string]bool{}
	netns := 0
	for _, point := range points {
		if !l.below(point) {
			continue
		}
		if seen[point] {
			l.leak("mount %s: more than once", point)
		}
		seen[point] = true
		if strings.Contains(point, "/netns/") {
			netns++
		}
		l.check("mount", point)
	}
	if netns > len(l.owners.networks) {
		l.leak("network namespaces: %d for %d sandboxes", netns, len(l.owners.networks))
	}
}

// directories checks the per-pod and per-container directories.
func (l *scan) directories() {
	in := l.node.Instance
	l.entries("directory", in.Path("kubelet", "pods"))
	for _, name := range l.names(in.Path("logs", "pods")) {
		uid := types.UID(name[strings.LastIndex(name, "_")+1:])
		if !l.owners.pods[uid] {
			l.leak("directory %s: no such pod", in.Path("logs", "pods", name))
		}
	}
	if l.node.Endpoint != "" {
		return
	}
	for _, base := range []string{in.Run("containerd"), in.Path("containerd")} {
		for _, dir := range []string{"io.containerd.runtime.v2.task/k8s.io", "io.containerd.grpc.v1.cri/containers", "io.containerd.grpc.v1.cri/sandboxes"} {
			l.entries("directory", filepath.Join(base, dir))
		}
	}
	l.entries("directory", in.Run("runc", "k8s.io"))
}

func (l *scan) entries(what, dir string) {
	for _, name := range l.names(dir) {
		l.check(what, filepath.Join(dir, name))
	}
}

// names returns the names in a directory, or none if it does not exist.
func (l *scan) names(dir string) []string {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		l.errs = append(l.errs, err)
	}
	names := make([]string, 0, len(entries))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

func (l *scan) cgroups() {
	for _, root := range cgroupRoots(l.node.Instance) {
		l.errs = append(l.errs, filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
			if errors.Is(err, fs.ErrNotExist) {
				return nil // removed concurrently
			}
			if err == nil && d.IsDir() && !l.removedWithPod(path) {
				l.check("cgroup", path)
			}
			return err
		}))
	}
}

// removedWithPod reports whether path is an empty cgroup below that of an existing pod. runc leaves
// one behind when a container start is interrupted; it is removed with the pod's cgroup.
func (l *scan) removedWithPod(path string) bool {
	m := podOf.FindStringSubmatch(path)
	inside, err := os.ReadFile(filepath.Join(path, "cgroup.procs"))
	return m != nil && l.owners.pods[types.UID(m[1])] && err == nil && len(inside) == 0
}

// cgroupRoots returns the node's cgroup in each v1 or v2 hierarchy.
func cgroupRoots(in *instance.Instance) []string {
	v1, _ := filepath.Glob("/sys/fs/cgroup/*" + in.CgroupParent()) // the pattern is valid
	v2, _ := filepath.Glob("/sys/fs/cgroup" + in.CgroupParent())
	return append(v1, v2...)
}

// processes checks for leaked shims. A shim is named after its first sandbox, and exits with its last.
func (l *scan) processes() {
	inUse := map[int]bool{}
	for sandbox := range l.owners.ready {
		inUse[Shim(l.node.Instance, sandbox)] = true
	}
	for pid, fields := range commands() {
		i := slices.Index(fields, "-id")
		if i < 0 || i+1 >= len(fields) || !slices.Contains(fields, l.node.Instance.Run("containerd.sock")) {
			continue
		}
		if !l.owners.ready[fields[i+1]] && !inUse[pid] {
			l.leak("process %d: a shim of %s, in which no sandbox runs", pid, fields[i+1])
		}
	}
}

// Shim returns the PID of a sandbox's shim, or 0 if the sandbox is not running.
func Shim(in *instance.Instance, sandbox string) (pid int) {
	pause, _ := os.ReadFile(in.Run("containerd", "io.containerd.runtime.v2.task", "k8s.io", sandbox, "init.pid"))
	status, _ := os.ReadFile("/proc/" + string(pause) + "/status")
	if _, rest, found := strings.Cut(string(status), "\nPPid:"); found {
		pid, _ = strconv.Atoi(strings.Fields(rest)[0])
	}
	return pid
}

// files checks the open files of the agent and its containerd.
func (l *scan) files() {
	in := l.node.Instance
	for _, pid := range []int{Agent(in), Containerd(in)} {
		for _, path := range openFiles(pid) {
			if l.below(path) && !strings.Contains(path, "/blobs/") { // content is named by its hash
				l.check(fmt.Sprintf("process %d has open", pid), path)
			}
		}
	}
}

// network checks the state that CNI plugins store for each sandbox with its own network namespace.
func (l *scan) network(ctx context.Context) {
	in := l.node.Instance
	name := "holdfast-" + in.ID
	leases := in.Run("leases", name)
	for _, file := range l.names(leases) {
		if file == "lock" || strings.HasPrefix(file, "last_reserved_ip") {
			continue
		}
		data, err := os.ReadFile(filepath.Join(leases, file))
		if err == nil {
			l.sandbox("lease "+file, string(data))
		}
	}
	results, _ := filepath.Glob("/var/lib/cni/results/" + name + "-*")
	for _, path := range results {
		l.sandbox("result", path)
	}
	for _, rule := range l.rules(ctx, name) {
		l.sandbox("firewall", rule)
	}
	links, err := l.run(ctx, "ip", "-o", "link", "show", "master", in.Bridge())
	if err != nil && len(l.owners.networks) > 0 {
		l.errs = append(l.errs, err)
	}
	if err == nil {
		if n := strings.Count(links, "\n"); n > len(l.owners.networks) {
			l.leak("links of the bridge: %d for %d sandboxes", n, len(l.owners.networks))
		}
	}
}

// sandbox reports a leak if text names a sandbox that has no network.
func (l *scan) sandbox(what, text string) {
	for _, id := range wholeID.FindAllString(text, -1) {
		if !l.owners.networks[id] {
			l.leak("%s: %s: no such sandbox", what, strings.TrimSpace(text))
		}
	}
}

// rules returns the firewall rules that contain text.
func (l *scan) rules(ctx context.Context, text string) []string {
	var rules []string
	for _, table := range []string{"filter", "nat"} {
		out, err := l.run(ctx, "iptables", "-w", "-t", table, "-S")
		l.errs = append(l.errs, err)
		for line := range strings.Lines(out) {
			if strings.Contains(line, text) {
				rules = append(rules, strings.TrimSpace(line))
			}
		}
	}
	return rules
}

// snapshots checks containerd's own snapshots and containers, which may include some that CRI does
// not list.
func (l *scan) snapshots(ctx context.Context) {
	ctr := func(args ...string) string {
		out, err := l.run(ctx, l.node.Ctr, append([]string{"--address", l.node.Instance.Run("containerd.sock"), "--namespace", "k8s.io"}, args...)...)
		l.errs = append(l.errs, err)
		return out
	}
	for _, id := range leadingID.FindAllString(ctr("containers", "list", "-q"), -1) {
		l.check("containerd's container", id)
	}
	// A containerd that is killed while it creates a container leaves an empty snapshot under a
	// lease, and collects both when that expires.
	expiring := strings.Count(ctr("leases", "list"), "containerd.io/gc.expire=")
	orphans := slices.DeleteFunc(leadingID.FindAllString(ctr("snapshots", "list"), -1), func(id string) bool { return l.owners.ids[id] })
	if len(orphans) > expiring {
		for _, id := range orphans {
			l.check("snapshot", id)
		}
	}
}

// run runs a command in the node's network namespace and returns its output.
func (l *scan) run(ctx context.Context, program string, args ...string) (string, error) {
	if l.node.NetNS != "" {
		args = append([]string{"--net=/run/netns/" + l.node.NetNS, program}, args...)
		program = "nsenter"
	}
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", program, strings.Join(args, " "), err, stderr.String())
	}
	return stdout.String(), nil
}

// mountPoints returns all mount points of this namespace.
func mountPoints() ([]string, error) {
	data, err := os.ReadFile("/proc/self/mountinfo")
	var points []string
	for line := range strings.Lines(string(data)) {
		if fields := strings.Fields(line); len(fields) > 4 {
			points = append(points, fields[4])
		}
	}
	return points, err
}

// commands returns the command lines of all processes.
func commands() map[int][]string {
	all := map[int][]string{}
	paths, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is valid
	for _, path := range paths {
		pid, errPID := strconv.Atoi(filepath.Base(filepath.Dir(path)))
		data, err := os.ReadFile(path)
		if err == nil && errPID == nil && len(data) > 0 { // otherwise the process has exited
			all[pid] = strings.Split(string(data), "\x00")
		}
	}
	return all
}

// Agent returns the PID of the node's agent, or 0 if it is not running.
func Agent(in *instance.Instance) int {
	pid, _ := in.Running()
	n, _ := strconv.Atoi(pid) // "unknown" and "" are 0
	return n
}

// Containerd returns the PID of the node's private containerd, or 0 if it is not running.
func Containerd(in *instance.Instance) int {
	config := in.Path("containerd", "config.toml")
	for pid, fields := range commands() {
		if slices.Contains(fields, config) {
			return pid
		}
	}
	return 0
}

// openFiles returns the paths that a process has open.
func openFiles(pid int) []string {
	var targets []string
	links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid)) // the pattern is valid
	for _, link := range links {
		if target, err := os.Readlink(link); err == nil { // else it was closed
			targets = append(targets, target)
		}
	}
	return targets
}

// A Size counts a process's open files and threads.
type Size struct{ Files, Threads int }

// SizeOf returns the size of a process.
func SizeOf(pid int) (Size, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return Size{}, err
	}
	s := Size{Files: len(openFiles(pid))}
	for lines := bufio.NewScanner(bytes.NewReader(status)); lines.Scan(); {
		if text, ok := strings.CutPrefix(lines.Text(), "Threads:"); ok {
			s.Threads, err = strconv.Atoi(strings.TrimSpace(text))
		}
	}
	return s, err
}
