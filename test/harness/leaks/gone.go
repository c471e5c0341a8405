package leaks

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// Gone returns one line for each leftover of an uninstalled node. It ignores files that the user
// put in the node's root directory.
func Gone(ctx context.Context, n Node) ([]string, error) {
	in := n.Instance
	l := &scan{node: n}
	points, err := mountPoints()
	l.errs = append(l.errs, err)
	for _, point := range points {
		if l.below(point) {
			l.leak("mount %s", point)
		}
	}
	for pid, fields := range commands() {
		if slices.ContainsFunc(fields, func(w string) bool { return w == in.Root || l.below(w) }) {
			l.leak("process %d: %s", pid, strings.Join(fields, " "))
		}
	}
	paths := append(cgroupRoots(in), in.Run(), filepath.Join(string(instance.DefaultRegistry), in.ID), in.Kubeconfig())
	for _, name := range []string{"containerd", "etcd", "instance.json", "kubelet", "logs", "pki", "state", "up.lock"} {
		paths = append(paths, in.Path(name))
	}
	results, _ := filepath.Glob("/var/lib/cni/results/holdfast-" + in.ID + "-*")
	for _, path := range append(paths, results...) {
		if _, err := os.Lstat(path); err == nil {
			l.leak("%s", path)
		}
	}
	for _, name := range []string{"holdfast-" + in.ID, "HOLDFAST-" + in.ID, in.Bridge()} {
		for _, rule := range l.rules(ctx, name) {
			l.leak("firewall: %s", rule)
		}
	}
	if _, err := exec.LookPath("nft"); err == nil {
		tables, err := l.run(ctx, "nft", "list", "tables")
		l.errs = append(l.errs, err)
		if strings.Contains(tables, "holdfast-"+in.ID) {
			l.leak("nftables table holdfast-%s", in.ID)
		}
	}
	links, err := l.run(ctx, "ip", "-o", "link")
	l.errs = append(l.errs, err)
	for line := range strings.Lines(links) {
		if strings.Contains(line, in.Bridge()+":") || strings.Contains(line, "master "+in.Bridge()+" ") {
			l.leak("link %s", strings.TrimSpace(line))
		}
	}
	slices.Sort(l.found)
	if err := errors.Join(l.errs...); err != nil {
		return nil, fmt.Errorf("scan for leftovers: %w", err)
	}
	return slices.Compact(l.found), nil
}
