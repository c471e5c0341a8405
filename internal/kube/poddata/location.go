package poddata

import (
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// A Location names a file or a directory tree that outlives pods, such as "claim default/db" or
// "hostPath /srv/db". A subPath is appended after a slash. Sandboxes record locations, so their spelling
// must not change.
type Location string

const (
	claimPrefix    = "claim "
	hostPathPrefix = "hostPath "
	nfsPrefix      = "NFS export "
	csiPrefix      = "CSI volume "
)

// Claim returns the location of a whole claim.
func Claim(namespace, name string) Location { return Location(claimPrefix + namespace + "/" + name) }

// HostPath returns the location of a path of the host.
func HostPath(name string) Location { return Location(hostPathPrefix + path.Clean(name)) }

func nfsExport(source *corev1.NFSVolumeSource) Location {
	return Location(nfsPrefix + source.Server + ":" + path.Clean(source.Path))
}

// Join returns the location of a relative path inside l. The API accepts any text as the name of a claim, an NFS
// server or a CSI attribute, so an element ".." of l is escaped. It would otherwise remove the kind and the namespace,
// and let a pod pose as a writer of any data.
func (l Location) Join(subPath string) Location {
	elements := strings.Split(string(l), "/")
	for i, element := range elements {
		if element == ".." {
			elements[i] = "%2E%2E"
		}
	}
	return Location(path.Join(append(elements, subPath)...))
}

// Claim returns the claim that contains l, and the relative path inside it, which is "" for the whole claim.
func (l Location) Claim() (claim types.NamespacedName, subPath string, ok bool) {
	rest, ok := strings.CutPrefix(string(l), claimPrefix)
	if !ok {
		return claim, "", false
	}
	claim.Namespace, rest, _ = strings.Cut(rest, "/")
	claim.Name, subPath, _ = strings.Cut(rest, "/")
	return claim, subPath, true
}

// HostPath returns the path of l, if it is a path of the host.
func (l Location) HostPath() (string, bool) { return strings.CutPrefix(string(l), hostPathPrefix) }

// IsRemote reports whether l is on a server that a pod or a volume names.
func (l Location) IsRemote() bool { return strings.HasPrefix(string(l), nfsPrefix) || l.IsInlineCSI() }

// IsInlineCSI reports whether l is in a CSI volume that a pod defines itself.
func (l Location) IsInlineCSI() bool { return strings.HasPrefix(string(l), csiPrefix) }

// Contains reports whether other is l, or is inside it.
func (l Location) Contains(other Location) bool { return contains(string(l), string(other)) }

// Overlaps reports whether one of two locations contains the other.
func (l Location) Overlaps(other Location) bool { return l.Contains(other) || other.Contains(l) }

// Directories maps claims to the host directories, disks or NFS exports of their volumes. Two claims on one
// directory are the same data, and so is a hostPath volume there. In a nil map, each claim is only itself.
type Directories map[types.NamespacedName]Location

// Add records the volume of a claim, unless its source does not say where the files are.
func (d Directories) Add(claim types.NamespacedName, volume *corev1.PersistentVolume) {
	switch source := volume.Spec.PersistentVolumeSource; {
	case source.HostPath != nil:
		d[claim] = HostPath(source.HostPath.Path)
	case source.Local != nil:
		d[claim] = HostPath(source.Local.Path)
	case source.NFS != nil:
		d[claim] = nfsExport(source.NFS)
	}
}

// Resolve returns where the files of a location are. It returns l itself unless l is in a known claim.
func (d Directories) Resolve(l Location) Location {
	if claim, subPath, ok := l.Claim(); ok && d[claim] != "" {
		return d[claim].Join(subPath)
	}
	return l
}

// Overlap reports whether two locations have files in common.
func (d Directories) Overlap(a, b Location) bool { return d.Resolve(a).Overlaps(d.Resolve(b)) }

// Shared returns the locations of a that have files in common with one of b.
func (d Directories) Shared(a, b []Location) []Location {
	others := d.treesOf(b)
	return slices.DeleteFunc(slices.Clone(a), func(l Location) bool { return !others.overlaps(d.Resolve(l)) })
}

// trees are sorted prefixes of locations, of which none begins with another. A pod can have tens of thousands of
// mounts, and the pods of all namespaces wait while two pods are compared, so that must not take a step for each pair.
type trees []string

func (l Location) prefix() string { return strings.TrimSuffix(string(l), "/") + "/" }

func (d Directories) treesOf(locations []Location) trees {
	prefixes := make([]string, len(locations))
	for i, l := range locations {
		prefixes[i] = d.Resolve(l).prefix()
	}
	slices.Sort(prefixes)

	var outermost trees
	for _, prefix := range prefixes {
		if len(outermost) == 0 || !strings.HasPrefix(prefix, outermost[len(outermost)-1]) {
			outermost = append(outermost, prefix)
		}
	}
	return outermost
}

// overlaps reports whether a resolved location contains one of the trees, or is inside one.
func (t trees) overlaps(l Location) bool {
	prefix := l.prefix()
	i, _ := slices.BinarySearch(t, prefix)
	return (i < len(t) && strings.HasPrefix(t[i], prefix)) || (i > 0 && strings.HasPrefix(prefix, t[i-1]))
}
