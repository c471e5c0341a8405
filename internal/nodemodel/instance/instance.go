// Package instance defines the paths and names of one Holdfast instance, and prevents two processes
// from running the same one.
//
// An instance is a root directory. Its ID, generated at the first start, determines every name
// outside that directory: the run directory, the bridge, the cgroup parent and the firewall chains.
// Instances therefore coexist on a host, and each can be removed without affecting the others.
//
// layout.go lists what the root directory contains, and what is backed up, restored and uninstalled.
package instance

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

// DefaultRoot is the default root directory.
const DefaultRoot = "/var/lib/holdfast"

// RunRoot contains the run directories of all instances.
const RunRoot = "/run/holdfast"

// ErrNone is returned by Open when the root directory contains no instance.
var ErrNone = errors.New("no Holdfast instance here")

// formatVersion is the version of instance.json and of the directory layout.
const formatVersion = 1

// An Instance is a root directory and its identity. It is immutable.
type Instance struct {
	Root   string       // absolute
	ID     string       // six hexadecimal digits
	Subnet netip.Prefix // the pod subnet
	// SubnetIPv6 is the second pod subnet of a dual-stack node, and otherwise the zero value.
	SubnetIPv6 netip.Prefix
	// Generation identifies the release that created the instance. It never changes, because it says who owns old
	// volumes; see [Instance.MarksAllVolumes].
	Generation int
}

// currentGeneration is the generation of new instances. Only the generation 0 is treated differently from the others;
// see [Instance.MarksAllVolumes].
const currentGeneration = 8

// MarksAllVolumes reports whether the instance has written its ID to all of its pools and PersistentVolumes. One that
// Holdfast 0.1.0 or 0.2.0 has created may also own those without an ID.
func (in *Instance) MarksAllVolumes() bool { return in.Generation > 0 }

// record is the content of instance.json.
type record struct {
	Version    int          `json:"version"`
	ID         string       `json:"id"`
	Subnet     netip.Prefix `json:"subnet"`
	SubnetIPv6 netip.Prefix `json:"subnetIPv6,omitzero"`
	Generation int          `json:"defaults,omitempty"`
}

// Open returns the instance in the directory root. It returns ErrNone if there is none, and
// statefile.ErrNewer if its format is too new.
func Open(root string) (*Instance, error) {
	root, err := DefaultRegistry.Resolve(root)
	if err != nil {
		return nil, fmt.Errorf("root directory: %w", err)
	}

	path := filepath.Join(root, IdentityFile)
	r, err := statefile.Load[record](path, formatVersion)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w (start one with %q)", root, ErrNone, shellword.Command("holdfast up").Flag("--root-dir", root))
	}
	if errors.Is(err, fs.ErrPermission) {
		return nil, errNeedsRoot(root)
	}
	if errors.Is(err, statefile.ErrDamaged) {
		return nil, fmt.Errorf("%w (restore it from a backup, or remove %s and start again)", err, root)
	}
	if err != nil {
		return nil, err
	}
	if r.ID == "" || !r.Subnet.IsValid() {
		return nil, fmt.Errorf("%s is damaged: it lacks an id or a subnet (restore it from a backup)", path)
	}
	return &Instance{Root: root, ID: r.ID, Subnet: r.Subnet, SubnetIPv6: r.SubnetIPv6, Generation: r.Generation}, nil
}

// OpenOrCreate is like Open, but creates the instance if there is none. pick chooses a new
// instance's subnet.
func OpenOrCreate(root string, pick func() (netip.Prefix, error)) (*Instance, error) {
	in, err := Open(root)
	if !errors.Is(err, ErrNone) {
		return in, err
	}
	root, err = filepath.Abs(root)
	if err != nil {
		return nil, fmt.Errorf("root directory: %w", err)
	}
	subnet, err := pick()
	if err != nil {
		return nil, fmt.Errorf("choose a subnet for the pods: %w", err)
	}

	in = &Instance{Root: root, ID: newID(), Subnet: subnet, Generation: currentGeneration}
	if err := os.MkdirAll(root, 0o755); err != nil {
		return nil, fmt.Errorf("create the root directory: %w", err)
	}
	return in, in.write()
}

// Move persists another subnet and returns the updated instance. No pod may be running.
func (in *Instance) Move(subnet netip.Prefix) (*Instance, error) {
	moved := *in
	moved.Subnet = subnet
	return &moved, moved.write()
}

// MoveIPv6 is Move for the IPv6 subnet. The zero value removes it.
func (in *Instance) MoveIPv6(subnet netip.Prefix) (*Instance, error) {
	moved := *in
	moved.SubnetIPv6 = subnet
	return &moved, moved.write()
}

func (in *Instance) write() error {
	r := record{Version: formatVersion, ID: in.ID, Subnet: in.Subnet, SubnetIPv6: in.SubnetIPv6, Generation: in.Generation}
	return statefile.SaveIndented(in.Path(IdentityFile), r, 0o644)
}

func newID() string {
	var b [3]byte
	_, _ = rand.Read(b[:]) // crypto/rand never fails.
	return hex.EncodeToString(b[:])
}

// Holdfast returns the command that runs holdfast with args for this instance.
func (in *Instance) Holdfast(args ...string) shellword.Line {
	return in.WithRootDir(shellword.Command("holdfast")).Arg(args...)
}

// WithRootDir appends the flag that makes a suggested command act on this instance, unless it is the default one.
func (in *Instance) WithRootDir(command shellword.Line) shellword.Line {
	if in.Root == DefaultRoot {
		return command
	}
	return command.Flag("--root-dir", in.Root)
}

// UpCommand returns the command that starts this instance's node in the background.
func (in *Instance) UpCommand() shellword.Line {
	return in.WithRootDir(shellword.Command("holdfast up --detach"))
}

// DownCommand returns the command that stops this instance's node.
func (in *Instance) DownCommand() shellword.Line {
	return in.WithRootDir(shellword.Command("holdfast down"))
}

// RestartCommand returns the command that replaces this instance's agent.
func (in *Instance) RestartCommand() shellword.Line {
	return in.WithRootDir(shellword.Command("holdfast restart"))
}

// RestoreCommand returns the command that restores this instance, without the backup's name.
func (in *Instance) RestoreCommand() shellword.Line {
	return in.WithRootDir(shellword.Command("holdfast restore"))
}

// Path returns a path under the root directory.
func (in *Instance) Path(elem ...string) string {
	return filepath.Join(append([]string{in.Root}, elem...)...)
}

// Run returns a path under the directory for sockets and other files that do not survive a reboot.
// The directory is short because socket paths are limited to 107 bytes.
func (in *Instance) Run(elem ...string) string {
	return filepath.Join(append([]string{RunRoot, in.ID}, elem...)...)
}

// JournalDir contains the failed exits of containers, with their logs.
func (in *Instance) JournalDir() string { return in.Path("logs", "failed") }

// ManifestDir is the default manifest directory.
func (in *Instance) ManifestDir() string { return in.Path("manifests") }

// ManifestState is the file that persists the manifest directory's applied documents.
func (in *Instance) ManifestState() string { return in.Path("state", "manifests.json") }

// AppliedState is the file that persists the documents that the API server accepted.
func (in *Instance) AppliedState() string { return in.Path("state", "applied.json") }

// WritersState is the file that records which workload writes which data.
func (in *Instance) WritersState() string { return in.Path("state", "writers.json") }

// HostPortsState is the file that records which Service or workload holds each port of the host.
func (in *Instance) HostPortsState() string { return in.Path("state", "host-ports.json") }

// ExportedState returns the file that lists the volumes that were exported to a cluster.
func (in *Instance) ExportedState() string { return in.Path("state", "exported.json") }

// LastGoodSettings is the file that stores the settings of the last ready node while new settings are on
// trial.
func (in *Instance) LastGoodSettings() string { return in.Path("state", "last-good.json") }

// ManifestURLState is the file that persists the manifest URL's last valid response.
func (in *Instance) ManifestURLState() string { return in.Path("state", "manifest-url.json") }

// RepositoryState is the file that persists the manifest repository's applied revision.
func (in *Instance) RepositoryState() string { return in.Path("state", "manifest-repository.json") }

// VolumesDir is the default pool of directory volumes.
func (in *Instance) VolumesDir() string { return in.Path("volumes") }

// BackupsDir contains the status and the caches of scheduled backups. It is disposable.
func (in *Instance) BackupsDir() string { return in.Path("backup-cache") }

// DiskRecordsDir contains the provisioner's records of what is on each disk.
func (in *Instance) DiskRecordsDir() string { return in.Path("disk-records") }

// Kubeconfig is the administrator's kubeconfig for the embedded API, mode 0600.
func (in *Instance) Kubeconfig() string { return in.Path("admin.kubeconfig") }

// ControlSocket is the socket of package control.
func (in *Instance) ControlSocket() string { return in.Run("control.sock") }

// DNSDir contains the zone file and the control socket of the DNS server.
func (in *Instance) DNSDir() string { return in.Run("dns") }

// Bridge is the name of the pod bridge.
func (in *Instance) Bridge() string { return "hf-" + in.ID }

// ShutdownUnit is the name of the systemd unit that stops the pods when the host shuts down.
func (in *Instance) ShutdownUnit() string { return "holdfast-shutdown-" + in.ID + ".service" }

// CgroupParent is the parent cgroup of the instance's pods.
func (in *Instance) CgroupParent() string { return "/holdfast-" + in.ID }

// Gateway is the node's address on the pod bridge.
func (in *Instance) Gateway() netip.Addr { return in.Subnet.Masked().Addr().Next() }

// KubeletDir returns the kubelet's directory. It has no symlinks, because the kubelet looks up its
// volumes in the mount table.
func (in *Instance) KubeletDir() string { return fspath.Real(in.Path("kubelet")) }

// PodsDir returns the directory in which the kubelet sets up the volumes of pods.
func (in *Instance) PodsDir() string { return filepath.Join(in.KubeletDir(), "pods") }
