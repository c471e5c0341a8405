package podnet

import (
	"io/fs"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// portPattern matches the names that the CNI bridge plugin gives to the ports of pods.
const portPattern = "veth????????"

// A Manager is a network manager of the host that configures the ports of pods, and thereby detaches them.
type Manager struct {
	// Name is the daemon's, with the file that makes it configure the ports if that is known.
	Name string
	// Remedy says how to make the daemon leave the pod network alone.
	Remedy shellword.Remedy
}

// ManagerOf returns the manager of any of the interfaces with these indexes, or the zero value. It reads
// the state files of systemd-networkd and NetworkManager in run, the host's /run.
func ManagerOf(run fs.FS, indexes []int) Manager {
	for _, index := range indexes {
		if file := stateValue(run, "systemd/netif/links/"+strconv.Itoa(index), "NETWORK_FILE"); file != "" {
			return Manager{
				Name: "systemd-networkd (" + file + ")",
				Remedy: "create /etc/systemd/network/00-holdfast.network with the four lines [Match], Name=hf-* " + portPattern +
					", [Link] and Unmanaged=yes, and restart systemd-networkd",
			}
		}
		if stateValue(run, "NetworkManager/devices/"+strconv.Itoa(index), "managed") == "true" {
			return Manager{
				Name: "NetworkManager",
				Remedy: "create /etc/NetworkManager/conf.d/holdfast.conf with the two lines [keyfile] and " +
					"unmanaged-devices+=interface-name:hf-*,interface-name:" + portPattern + ", and restart NetworkManager",
			}
		}
	}
	return Manager{}
}

// stateValue returns the value of a key in a file of KEY=VALUE lines, or "".
func stateValue(run fs.FS, file, key string) string {
	text, _ := fs.ReadFile(run, file) // A daemon that does not run has no state file.
	for line := range strings.Lines(string(text)) {
		if value, ok := strings.CutPrefix(line, key+"="); ok {
			return strings.Trim(value, "\"\n")
		}
	}
	return ""
}
