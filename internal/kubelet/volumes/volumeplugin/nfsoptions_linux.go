package volumeplugin

import (
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// nfsOptions are mount options in the form that the kernel accepts.
type nfsOptions struct {
	flags uintptr
	// data contains the NFS-specific options. mountNFS adds the negotiated version and the server's address.
	data []string
	// versions lists the version options to try, in order. It is [""] if data already selects a version.
	versions []string
	// port is the server's TCP port. It is empty if the port is unknown or the protocol is not TCP.
	port string
	// portmapper is the port of the server's portmapper, if the options allow falling back to it.
	portmapper string
}

// mountFlags maps filesystem-independent options to the flag that they set or clear.
var mountFlags = map[string]struct {
	flag uintptr
	set  bool
}{
	"ro": {unix.MS_RDONLY, true}, "rw": {unix.MS_RDONLY, false},
	"nosuid": {unix.MS_NOSUID, true}, "suid": {unix.MS_NOSUID, false},
	"nodev": {unix.MS_NODEV, true}, "dev": {unix.MS_NODEV, false},
	"noexec": {unix.MS_NOEXEC, true}, "exec": {unix.MS_NOEXEC, false},
	"sync": {unix.MS_SYNCHRONOUS, true}, "async": {unix.MS_SYNCHRONOUS, false},
	"dirsync": {unix.MS_DIRSYNC, true},
	"noatime": {unix.MS_NOATIME, true}, "atime": {unix.MS_NOATIME, false},
	"nodiratime": {unix.MS_NODIRATIME, true}, "diratime": {unix.MS_NODIRATIME, false},
	"relatime": {unix.MS_RELATIME, true}, "norelatime": {unix.MS_RELATIME, false},
	"strictatime": {unix.MS_STRICTATIME, true},
}

// userspaceOptions are consumed by mount(8) and not passed to the kernel. Retries are the volume
// manager's job here.
var userspaceOptions = []string{"defaults", "auto", "noauto", "user", "nouser", "users", "_netdev", "nofail", "bg", "fg", "retry"}

// nfsVersions are tried in order if no option selects a version.
var nfsVersions = []string{"vers=4.2", "vers=4.1", "vers=4.0", nfsV3}

const nfsV3 = "vers=3"

// parseNFSOptions parses the mountOptions of a PersistentVolume.
func parseNFSOptions(list []string, readOnly bool) (nfsOptions, error) {
	o := nfsOptions{versions: nfsVersions, port: nfsPort}
	var version string
	explicitPort := false
	udp := false
	for option := range strings.SplitSeq(strings.Join(list, ","), ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(option), "=")
		f, general := mountFlags[name]
		switch {
		case name == "" || slices.Contains(userspaceOptions, name):
			continue
		case general && f.set:
			o.flags |= f.flag
			continue
		case general:
			o.flags &^= f.flag
			continue
		case name == "addr" || name == "clientaddr" || name == "mountaddr":
			return nfsOptions{}, fmt.Errorf("mountOptions: %s is not allowed: the node derives it from nfs.server", name)
		case name == "vers" || name == "nfsvers":
			o.versions = []string{""}
			version = value
		case name == "v3" || name == "v4" || name == "v4.0" || name == "v4.1" || name == "v4.2":
			o.versions = []string{""}
			version = name[1:]
		case name == "port":
			explicitPort = true
			o.port = value
		case name == "udp", name == "proto" && strings.HasPrefix(value, "udp"):
			udp = true
		}
		o.data = append(o.data, strings.TrimSpace(option))
	}

	mayUsePortmapper := version == "3" && !explicitPort
	if udp || o.port == "0" || mayUsePortmapper {
		o.port = ""
	}
	if version == "" && !explicitPort && !udp {
		o.portmapper = portmapperPort
	}
	if readOnly {
		o.flags |= unix.MS_RDONLY
	}
	return o, nil
}
