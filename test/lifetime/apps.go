package lifetime

import (
	"slices"
	"strings"
)

// An app is one application, with manifests and a namespace of its name.
type app struct {
	name  string
	kind  string // Pod, Deployment, StatefulSet or HelmChart
	class string // of its claim; "" if it has none
	port  int    // on the host
	// dir is the host's directory that it mounts, unless the provisioner chooses that.
	dir string
}

// The storage classes.
const (
	classDirectory = "local-path" // directories in the root directory; Delete
	classPool      = "pool"       // directories on a data disk; Retain
	classDisk      = "disk"       // whole disks; Delete
	classManual    = "manual"     // hand-made hostPath volumes; Retain
	classAdopted   = "adopted"    // directories that another provisioner has left behind; Retain
)

// The data disks, which may be mounted late, or die. Each has the name of the unit that mounts it.
const (
	poolDisk = "pool" // has the volumes of classPool
	srvDisk  = "srv"  // has hostPath and adopted volumes
)

// apps returns all applications. There are as many whole disks as applications that need one.
func apps() []app {
	return []app{
		{name: "static", kind: "Pod", port: 8001, dir: hostDataDir + "/static"},
		{name: "web", kind: "Deployment", port: 8002}, // its image is in the registry
		{name: "notes", kind: "Deployment", class: classDirectory, port: 8003},
		{name: "queue", kind: "StatefulSet", class: classDirectory, port: 8004},
		{name: "archive", kind: "StatefulSet", class: classPool, port: 8005},
		{name: "media", kind: "Deployment", class: classDisk, port: 8006},
		{name: "db", kind: "StatefulSet", class: classDisk, port: 8007},
		{name: "legacy", kind: "Deployment", class: classManual, port: 8008, dir: hostDataDir + "/legacy"},
		{name: "chart", kind: "HelmChart", class: classDirectory, port: 8009},
		{name: "wiki", kind: "Deployment", class: classAdopted, port: 8010, dir: adoptDir + "/wiki_data"},

		// Two claims have one directory. A disk is mounted inside it, and a third claim is inside it too.
		{name: "files", kind: "Deployment", class: classManual, port: 8011, dir: shareDir},
		{name: "sync", kind: "Deployment", class: classManual, port: 8012, dir: shareDir},
		{name: "photos", kind: "Deployment", class: classManual, port: 8013, dir: shareDir + "/photos"},
	}
}

func appNamed(name string) app {
	all := apps()
	return all[slices.IndexFunc(all, func(a app) bool { return a.name == name })]
}

// claim returns the application's claim as NAMESPACE/NAME.
func (a app) claim() string {
	if a.kind == "StatefulSet" {
		return a.name + "/data-app-0"
	}
	return a.name + "/data"
}

// hasData reports whether the application's records outlive its pods.
func (a app) hasData() bool { return a.class != "" || a.kind == "Pod" }

// dataDisk returns the data disk that has the application's volume, or "".
func (a app) dataDisk() string {
	switch {
	case a.class == classPool:
		return poolDisk
	case within(a.dir, srvDir):
		return srvDisk
	default:
		return ""
	}
}

// overlaps reports whether another application has the same directory, or one above or below it.
func (a app) overlaps(other app) bool {
	if a == other || a.dir == "" || other.dir == "" {
		return false
	}
	return within(a.dir, other.dir) || within(other.dir, a.dir)
}

// filePrefix starts the names of the application's files. Only those that share a directory have one.
// All others use the same names, and so read any records that a former user of their volume has left.
func (a app) filePrefix() string {
	if a.dir == shareDir {
		return a.name + "-"
	}
	return ""
}

// within reports whether path is dir or is below it.
func within(path, dir string) bool { return path == dir || strings.HasPrefix(path, dir+"/") }
