package runtimehost

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
)

// networkState is the pod network state that exists before containerd starts. If containerd is
// killed while creating a sandbox, it has no record of it, but the network namespace remains,
// possibly with an address and host port rules.
type networkState struct {
	sandboxes  []string // IDs of sandboxes with an address lease or a cached CNI result
	namespaces []string // paths of network namespaces without processes
}

// networkState collects the existing state. containerd must not be running, so that everything
// found belongs to earlier runs.
func (c Config) networkState() (networkState, error) {
	ids, err := c.leasedSandboxes()
	if err != nil {
		return networkState{}, err
	}
	cached, err := names(cniCache)
	if err != nil {
		return networkState{}, err
	}
	for _, name := range cached {
		if id, ok := strings.CutPrefix(name, c.network()+"-"); ok {
			ids = append(ids, strings.TrimSuffix(id, "-"+podInterface))
		}
	}
	empty, err := c.emptyNamespaces()
	slices.Sort(ids)
	return networkState{slices.Compact(ids), empty}, err
}

// podInterface is the name of a pod's network interface.
const podInterface = podnet.PodInterface

// leasedSandboxes returns the IDs of sandboxes that have an address.
func (c Config) leasedSandboxes() ([]string, error) {
	dir := filepath.Join(c.leasesDir(), c.network())
	files, err := names(dir)
	if err != nil {
		return nil, err
	}

	var ids []string
	for _, name := range files {
		if name == "lock" || strings.HasPrefix(name, "last_reserved_ip") {
			continue // the IPAM plugin's own file, not a lease
		}
		data, err := os.ReadFile(filepath.Join(dir, name))
		if errors.Is(err, fs.ErrNotExist) {
			continue // released meanwhile
		}
		if err != nil {
			return nil, err
		}
		id, _, _ := strings.Cut(string(data), "\n")
		ids = append(ids, strings.TrimSpace(id))
	}
	return ids, nil
}

// emptyNamespaces returns the paths of the instance's network namespaces that have no processes.
// That includes the namespaces of exited sandboxes. Removing such a namespace before its sandbox is
// stopped is harmless, as a reboot does the same.
func (c Config) emptyNamespaces() ([]string, error) {
	dir := c.criState("netns")
	files, err := names(dir)
	if err != nil || len(files) == 0 {
		return nil, err
	}

	used := map[string]bool{}
	links, _ := filepath.Glob("/proc/[0-9]*/ns/net") // the pattern is valid
	for _, link := range links {
		if target, err := os.Readlink(link); err == nil { // an error means that the process exited
			used[target] = true
		}
	}

	var empty []string
	for _, name := range files {
		var stat unix.Stat_t
		path := filepath.Join(dir, name)
		if err := unix.Stat(path, &stat); err != nil {
			return nil, fmt.Errorf("stat %s: %w", path, err)
		}
		if !used[fmt.Sprintf("net:[%d]", stat.Ino)] {
			empty = append(empty, path)
		}
	}
	return empty, nil
}

// names lists a directory. A missing directory is empty.
func names(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	names := make([]string, 0, len(entries))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, nil
}

// releaseLeaked releases the network state of sandboxes that containerd does not know.
func (h *Host) releaseLeaked(ctx context.Context, conn *grpc.ClientConn, previous networkState) error {
	if len(previous.sandboxes)+len(previous.namespaces) == 0 {
		return nil
	}
	list, err := runtimeapi.NewRuntimeServiceClient(conn).ListPodSandbox(ctx, &runtimeapi.ListPodSandboxRequest{})
	if err != nil {
		return fmt.Errorf("list sandboxes: %w", err)
	}

	known := map[string]bool{}
	for _, s := range list.GetItems() {
		known[s.GetId()] = true
	}

	var errs []error
	for _, path := range previous.namespaces {
		errs = append(errs, removeNamespace(path))
	}

	for _, id := range previous.sandboxes {
		if !known[id] {
			h.cfg.Log.Info("releasing the leaked network of an unknown sandbox", "object", id)
			errs = append(errs, h.releaseNetwork(ctx, id, h.cfg.attachmentFile(id)))
		}
	}
	return errors.Join(errs...)
}

func removeNamespace(path string) error {
	err := unix.Unmount(path, unix.MNT_DETACH)
	isUnmounted := errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) // not a mount point, or already removed
	if err != nil && !isUnmounted {
		return fmt.Errorf("unmount %s: %w", path, err)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// releaseNetwork runs CNI DEL, in reverse plugin order, for a sandbox whose network namespace is
// gone. It then removes the file at the path record, which contains the sandbox's [attachment].
func (h *Host) releaseNetwork(ctx context.Context, id, record string) error {
	plugins := h.cfg.plugins(0) // the MTU is irrelevant to DEL
	slices.Reverse(plugins)
	var errs []error
	for _, plugin := range plugins {
		// portmap does nothing without a port. With any port, it removes all rules for the
		// sandbox's ID.
		plugin["runtimeConfig"] = object{"portMappings": []object{{"hostPort": 1, "containerPort": 1, "protocol": "tcp"}}}
		if err := h.cfg.runPlugin(ctx, "DEL", plugin, id, ""); err != nil {
			errs = append(errs, fmt.Errorf("release the network of %s: %w", id, err))
		}
	}

	// After a failure the record is retained. Once the lease has been released, the next start of
	// containerd has no other way to find the sandbox.
	if err := errors.Join(errs...); err != nil {
		return err
	}
	if err := os.Remove(record); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// attachmentFile returns the path of libcni's record of a sandbox.
func (c Config) attachmentFile(id string) string {
	return filepath.Join(cniCache, c.network()+"-"+id+"-"+podInterface)
}

// runPlugin runs one CNI plugin for a sandbox.
func (c Config) runPlugin(ctx context.Context, command string, plugin object, id, namespace string) error {
	plugin["cniVersion"] = cniVersion
	plugin["name"] = c.network()
	config, err := json.Marshal(plugin)
	if err != nil {
		return err
	}
	name := plugin["type"].(string)
	cmd := exec.CommandContext(ctx, c.binary(filepath.Join("cni", name)))
	cmd.Env = append(os.Environ(), "CNI_COMMAND="+command, "CNI_CONTAINERID="+id, "CNI_IFNAME="+podInterface, "CNI_NETNS="+namespace, "CNI_PATH="+c.binary("cni"))
	cmd.Stdin = bytes.NewReader(config)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, bytes.TrimSpace(out))
	}
	return nil
}
