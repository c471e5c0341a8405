package runtimehost

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	_ "embed" // the template
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"text/template"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/logfile"
	"github.com/holdfast-dev/holdfast/internal/linux/container"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/registries"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/shimgroup"
)

func (c Config) containerdDir() string { return filepath.Join(c.RootDir, "containerd") }
func (c Config) cniDir() string        { return filepath.Join(c.RootDir, "cni") }
func (c Config) configFile() string    { return filepath.Join(c.containerdDir(), "config.toml") }
func (c Config) conflistFile() string {
	return filepath.Join(c.cniDir(), "net.d", "10-holdfast.conflist")
}
func (c Config) certsDir() string      { return filepath.Join(c.containerdDir(), "certs.d") }
func (c Config) logFile() string       { return filepath.Join(c.RootDir, "logs", "containerd.log") }
func (c Config) socket() string        { return filepath.Join(c.RunDir, "containerd.sock") }
func (c Config) stateDir() string      { return filepath.Join(c.RunDir, "containerd") }
func (c Config) shimSocketDir() string { return filepath.Join(c.RunDir, "s") }
func (c Config) runcRoot() string      { return filepath.Join(c.RunDir, "runc") }
func (c Config) binary(name string) string {
	return filepath.Join(c.RuntimeDir, name)
}

// pauseSeccompFile returns the path at which containerd reads pauseSeccomp.
func (c Config) pauseSeccompFile() string {
	return filepath.Join(c.containerdDir(), "pause-seccomp.json")
}

// criNamespace is the containerd namespace of pods.
const criNamespace = "k8s.io"

// bundle returns the OCI bundle directory of a [task], which exists as long as containerd knows the
// task. With an empty id, it returns the parent directory of all bundles.
func (c Config) bundle(namespace, id string) string {
	return filepath.Join(c.stateDir(), "io.containerd.runtime.v2.task", namespace, id)
}

// criState returns a path in the CRI plugin's state directory, which lasts until reboot.
func (c Config) criState(elem ...string) string {
	return filepath.Join(c.stateDir(), "io.containerd.grpc.v1.cri", filepath.Join(elem...))
}

// network is the CNI network's name.
func (c Config) network() string { return "holdfast-" + c.InstanceID }

// leasesDir returns the directory in which the IPAM plugin records leases, by network. A lease is a file
// that assigns an IP address to a sandbox.
func (c Config) leasesDir() string { return filepath.Join(c.RunDir, "leases") }

const bundledShim = "containerd-shim-runc-v2"

// binaries lists the files of the bundled runtime.
var binaries = []string{
	"containerd", bundledShim, "ctr", "runc", "pause", "demo",
	"cni/bridge", "cni/host-local", "cni/portmap",
}

// Programs returns the relative paths of the binaries that a runtime directory must contain.
func Programs() []string { return slices.Clone(binaries) }

// checkBinaries reports all missing binaries.
func (c Config) checkBinaries() error {
	if !filepath.IsAbs(c.RuntimeDir) {
		return fmt.Errorf("runtime directory %q is not an absolute path", c.RuntimeDir)
	}
	var missing []string
	for _, name := range binaries {
		if info, err := os.Stat(c.binary(name)); err != nil || info.Mode()&0o111 == 0 {
			missing = append(missing, name)
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("the bundled runtime in %s lacks %s: %s", c.RuntimeDir, strings.Join(missing, ", "), RuntimeRemedy())
	}
	return nil
}

// defaultLayerStatsPeriod is the default of Config.LayerStatsPeriod.
const defaultLayerStatsPeriod = 6 * time.Hour

//go:embed config.toml.tmpl
var configTemplate string

// render returns containerd's configuration. restrictOOMScore is set if the kernel rejects negative
// OOM scores.
func (c Config) render(restrictOOMScore bool) ([]byte, error) {
	// A JSON string is a TOML basic string.
	quote := func(s string) (string, error) {
		out, err := json.Marshal(s)
		return string(out), err
	}
	t, err := template.New("config.toml").Funcs(template.FuncMap{"quote": quote}).Parse(configTemplate)
	if err != nil {
		return nil, err
	}

	oomScore := -999 // killing the runtime would free little memory
	if restrictOOMScore {
		oomScore = 0
	}

	layerStatsPeriod := cmp.Or(c.LayerStatsPeriod, defaultLayerStatsPeriod)

	var buf bytes.Buffer
	err = t.Execute(&buf, map[string]any{
		"Root":       string(c.store()),
		"State":      c.stateDir(),
		"Socket":     c.socket(),
		"ShimDir":    c.shimSocketDir(),
		"RuncRoot":   c.runcRoot(),
		"Runc":       c.binary("runc"),
		"Shim":       c.binary(bundledShim),
		"CNIBin":     c.binary("cni"),
		"CNIConf":    filepath.Join(c.cniDir(), "net.d"),
		"Certs":      c.certsDir(),
		"PauseImage": PauseImage,
		"OOMScore":   oomScore,
		"Restrict":   restrictOOMScore,
		"SELinux":    c.selinux,
		"Handlers":   c.Handlers,

		"DefaultHandler":    c.defaultHandler(),
		"StreamingPair":     c.streamingPairFile(),
		"GroupAnnotation":   shimgroup.Annotation,
		"MaxDownloads":      c.MaxConcurrentDownloads,
		"LayerStatsSeconds": int(layerStatsPeriod.Seconds()),
	})
	return buf.Bytes(), err
}

// conflist returns the CNI configuration of the pod network. Package podnet handles masquerading,
// with one rule for the subnet instead of a chain per pod. Leases are stored below /run, so a
// reboot releases all addresses. An mtu of 0 selects the kernel's default.
func (c Config) conflist(mtu int) ([]byte, error) {
	return json.MarshalIndent(object{"cniVersion": cniVersion, "name": c.network(), "plugins": c.plugins(mtu)}, "", "  ")
}

// object is a JSON object.
type object = map[string]any

const cniVersion = "1.0.0"

// plugins returns the configuration of each CNI plugin, in the order of ADD.
func (c Config) plugins(mtu int) []object {
	ranges := [][]object{{{"subnet": c.Subnet.Masked().String()}}}
	routes := []object{{"dst": "0.0.0.0/0"}}
	if c.SubnetIPv6.IsValid() {
		ranges = append(ranges, []object{{"subnet": c.SubnetIPv6.String()}})
		routes = append(routes, object{"dst": "::/0"})
	}

	return []object{
		{
			"type":        "bridge",
			"bridge":      c.Bridge,
			"isGateway":   true,
			"ipMasq":      false,
			"hairpinMode": true,
			"mtu":         mtu,
			"ipam":        object{"type": "host-local", "dataDir": c.leasesDir(), "ranges": ranges, "routes": routes},
		},
		c.portmap(),
	}
}

// portmap returns the configuration of the plugin for host ports.
func (c Config) portmap() object {
	plugin := object{"type": "portmap", "capabilities": object{"portMappings": true}, "backend": "iptables", "snat": true}
	if c.SubnetIPv6.IsValid() {
		// The kernel cannot route packets from ::1 to a pod, so ::1 is not mapped. A client of localhost
		// then has its connection to ::1 refused, and tries 127.0.0.1.
		plugin["conditionsV6"] = []string{"!", "-d", "::1/128"}
	}
	return plugin
}

// write creates the directories and writes the configuration files. hash changes whenever a running
// containerd must be replaced.
func (c Config) write() (hash string, err error) {
	c.selinux = confinesWithSELinux(os.DirFS("/"), c.Log)
	config, err := c.render(!container.CanLowerOOMScore())
	if err != nil {
		return "", err
	}

	mtu, err := podnet.Net{Subnet: c.Subnet, SubnetIPv6: c.SubnetIPv6}.UplinkMTU()
	if err != nil {
		return "", err
	}

	conflist, err := c.conflist(mtu)
	if err != nil {
		return "", err
	}

	netDir := filepath.Join(c.cniDir(), "net.d")
	modes := map[string]os.FileMode{
		c.containerdDir():         0o711,
		c.certsDir():              0o755,
		netDir:                    0o755,
		filepath.Dir(c.logFile()): 0o750,
		c.RunDir:                  0o711,
		c.shimSocketDir():         0o700,
	}
	// Parents come first, or they would get the modes of their children.
	for _, dir := range slices.Sorted(maps.Keys(modes)) {
		if err := os.MkdirAll(dir, modes[dir]); err != nil {
			return "", err
		}
	}
	for path, data := range map[string][]byte{
		c.configFile():       config,
		c.conflistFile():     conflist,
		c.pauseSeccompFile(): pauseSeccomp,
	} {
		if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, data) {
			continue // a warm start is faster without the write and its sync
		}
		if err := atomicfile.Write(path, data, 0o644); err != nil {
			return "", err
		}
	}
	if err := c.Registries.WriteHosts(c.certsDir()); err != nil {
		return "", err
	}

	binaryID, err := fileIdentity(c.binary("containerd"))
	if err != nil {
		return "", err
	}

	pair, err := c.ensureStreamingPair()
	if err != nil {
		return "", err
	}

	// containerd reads the proxy variables and the certificate only at startup.
	env := c.Proxy.Environ(os.Environ())
	proxy := strings.Join(registries.ProxyOf(env), "\x00")
	sum := sha256.Sum256(slices.Concat(config, []byte(binaryID+proxy), pair))
	return fmt.Sprintf("%x", sum), nil
}

// fileIdentity returns a string that changes when the file at path is replaced. Hashing the content
// would add 100 ms to each start.
func fileIdentity(path string) (string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return "", err
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return "", fmt.Errorf("%s: no inode", path)
	}
	return fmt.Sprintf("%s %d %d %d", path, st.Ino, info.Size(), info.ModTime().UnixNano()), nil
}

// logProblems returns the last lines above level info in containerd's log.
func logProblems(path string) string {
	const maxLines = 5
	lines := slices.DeleteFunc(strings.Split(logfile.Tail(path), "\n"), func(line string) bool {
		return strings.Contains(line, " level=info ") || strings.Contains(line, " level=debug ")
	})
	return strings.Join(lines[max(0, len(lines)-maxLines):], "\n")
}
