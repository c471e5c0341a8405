package volumeplugin

import (
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// nfsOptions are mount options in the form that the kernel accepts.
type nfsOptions struct {
	flags uintptr
	// data contains the NFS-specific options. mountNFS adds the negotiated version and the server's address.
	data []string
	// versions lists the version options to try, in order.
	versions []string
	// port is the server's TCP port. It is empty if the port is unknown or the protocol is not TCP.
	port string
	// portmapper is the port of the server's portmapper, if the options allow falling back to it.
	portmapper string
	// family is "ip4" or "ip6" if the transport needs such an address, and otherwise empty.
	family string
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

// userspaceOptions are consumed by mount(8) and not passed to the kernel, like those that begin with "x-". Retries are
// the volume manager's job here, and addr always follows from nfs.server.
var userspaceOptions = []string{"defaults", "auto", "noauto", "user", "nouser", "users", "_netdev", "nofail", "comment", "bg", "fg", "retry", "addr"}

// nfsVersions are tried in order if no option selects a version.
var nfsVersions = []string{"vers=4.2", "vers=4.1", "vers=4.0", nfsV3}

const nfsV3 = "vers=3"

// parseNFSOptions parses the mountOptions of a PersistentVolume.
func parseNFSOptions(list []string, readOnly bool) nfsOptions {
	o := nfsOptions{versions: nfsVersions, port: nfsPort}
	var version, versionOption, transport string
	explicitPort := false
	explicitMinor := false
	for option := range strings.SplitSeq(strings.Join(list, ","), ",") {
		option = strings.TrimSpace(option)
		name, value, _ := strings.Cut(option, "=")
		f, general := mountFlags[name]
		switch {
		case name == "" || slices.Contains(userspaceOptions, name) || strings.HasPrefix(strings.ToLower(name), "x-"):
			continue
		case general && f.set:
			o.flags |= f.flag
			continue
		case general:
			o.flags &^= f.flag
			continue
		case name == "vers" || name == "nfsvers":
			version, versionOption = value, option
			continue
		case name == "v3" || name == "v4" || name == "v4.0" || name == "v4.1" || name == "v4.2":
			version, versionOption = name[1:], option
			continue
		case name == "minorversion":
			explicitMinor = true
		case name == "port":
			explicitPort = true
			o.port = value
		case name == "udp" || name == "tcp" || name == "rdma":
			transport = name
		case name == "proto":
			transport = strings.TrimSuffix(value, "6")
			o.family = "ip4"
			if transport != value {
				o.family = "ip6"
			}
		}
		o.data = append(o.data, option)
	}

	switch {
	case version == "4" && !explicitMinor:
		o.versions = nfsVersions[:slices.Index(nfsVersions, nfsV3)] // The kernel would take 4 to mean 4.0.
	case versionOption != "":
		o.versions = []string{versionOption}
	}
	isTCP := transport == "" || transport == "tcp"
	mayUsePortmapper := version == "3" && !explicitPort
	if !isTCP || o.port == "0" || mayUsePortmapper {
		o.port = ""
	}
	if version == "" && !explicitPort && isTCP {
		o.portmapper = portmapperPort
	}
	if readOnly {
		o.flags |= unix.MS_RDONLY
	}
	return o
}
