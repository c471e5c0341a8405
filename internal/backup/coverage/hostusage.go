package coverage

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/podsecurity"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// HostUsage is what a node's pods and workloads say about the paths of the host.
type HostUsage struct {
	// Volumes are the hostPath volumes that backups act on.
	Volumes []hostvolume.Volume
	// Users has an object that mounts each of their paths, as far as one is known.
	Users map[string]User
	// Writable has the paths that pods can write.
	Writable []string
	// Ignored are the annotated volumes that backups do not act on.
	Ignored []IgnoredVolume
	// InImages has the data that containers have written to the VOLUMEs of their images.
	InImages []Gap
	// IsRestricted indicates that some namespace does not admit all pods.
	IsRestricted bool
}

// A User is the object that a remedy names for a volume.
type User struct {
	Object health.Object
	// Volume is the name of the volume in its pods.
	Volume string
}

func (u User) annotation() string { return wellknown.BackupVolumePrefix + u.Volume }

// template says where the annotation belongs.
func (u User) template() string {
	switch u.Object.Kind {
	case "":
		return "the pod's template (or its HelmChart)"
	case "Pod":
		return u.Object.String()
	default:
		return "the pod template of " + u.Object.String() + " (or its HelmChart)"
	}
}

func (u User) exclusionHint() shellword.Remedy {
	return shellword.Remedyf("if it needs no backup, give %s the annotation %s: exclude", u.template(), u.annotation())
}

// AddUser notes that an object mounts a volume. A workload takes the place of a pod, which may be one of its own.
func (u *HostUsage) AddUser(object health.Object, v hostvolume.Volume) {
	if u.Users == nil {
		u.Users = map[string]User{}
	}
	if known, ok := u.Users[v.Path]; !ok || (known.Object.Kind == "Pod" && object.Kind != "Pod") {
		u.Users[v.Path] = User{Object: object, Volume: v.Name}
	}
}

func (u HostUsage) userOf(v hostvolume.Volume) User {
	return cmp.Or(u.Users[v.Path], User{Volume: v.Name})
}

// DataPaths returns the sorted paths that may have the data of pods, and that no annotation excludes. It reads no file.
func (u HostUsage) DataPaths(rootDir string) []string {
	data, excluded := sets.New[string](), sets.New[string]()
	for _, v := range u.Volumes {
		switch {
		case v.Mode == wellknown.BackupExclude:
			excluded.Insert(v.Path)
		case !v.IsNFS() && (v.Mode != "" || pathclass.OnNode(v.Path, rootDir).NeedsBackup()):
			data.Insert(v.Path)
		}
	}
	return sets.List(data.Difference(excluded).Union(u.requested(nil)))
}

// An IgnoredVolume is a hostPath volume whose annotation may be that of a user who has no access to the host.
type IgnoredVolume struct {
	hostvolume.Volume
	// Object has the annotation. It is zero if only the record of an earlier release names the volume.
	Object health.Object
}

// Add adds a pod or a workload of the API, and returns the paths of those of its volumes that backups act on. This
// is the only way for an object of the API to affect which paths of the host are backed up or restored.
//
// A template counts only if its namespace admits its pods. Of a pod that would not be admitted now, the volumes
// count, because they were admitted once and cannot be changed. Its annotations can be changed, and do not count.
func (u *HostUsage) Add(policy *podsecurity.Policy, object health.Object, template *corev1.PodTemplateSpec) (paths []string) {
	volumes := hostvolume.List(template.Annotations, template.Spec)
	if len(volumes) == 0 {
		return nil
	}

	if policy.Admits(object.Namespace, template) {
		volumes = hostvolume.Of(template.Annotations, template.Spec)
	} else {
		for _, v := range volumes {
			if v.Mode != "" {
				u.Ignored = append(u.Ignored, IgnoredVolume{Volume: v, Object: object})
			}
		}
		if object.Kind != "Pod" {
			return nil
		}
		volumes = hostvolume.List(nil, template.Spec)
	}

	u.Volumes = append(u.Volumes, volumes...)
	u.Writable = append(u.Writable, hostvolume.Writable(template.Spec)...)
	for _, v := range volumes {
		u.AddUser(object, v)
		paths = append(paths, v.Path)
	}
	return paths
}

// Unmet returns the ignored volumes for which no other annotation has the same effect, and about which the settings
// say nothing. It returns each path once for each namespace, and prefers a workload to its pods.
func (u HostUsage) Unmet(settings nodeconfig.Backups) (unmet []IgnoredVolume) {
	requested, annotated := u.requested(settings.HostPaths), sets.New[string]()
	for _, v := range u.Volumes {
		if v.Mode != "" {
			annotated.Insert(v.Path)
		}
	}

	seen := sets.New[[2]string]()
	for _, ofPods := range []bool{false, true} {
		for _, v := range u.Ignored {
			key := [2]string{v.Object.Namespace, v.Path}
			listed, _ := settings.Paths.Of(v.Path)
			isMet := listed != "" || requested.Has(v.Path) || (v.Mode == wellknown.BackupExclude && annotated.Has(v.Path))
			if (v.Object.Kind == "Pod") == ofPods && !isMet && !seen.Has(key) {
				seen.Insert(key)
				unmet = append(unmet, v)
			}
		}
	}
	return unmet
}

// requested returns the paths for which there is a valid request of a backup.
func (u HostUsage) requested(hostPaths []string) sets.Set[string] {
	paths := sets.New(hostPaths...)
	for _, v := range u.Volumes {
		if v.Mode != wellknown.BackupExclude && slices.Contains(nodeconfig.BackupModes(), v.Mode) && !v.IsNFS() {
			paths.Insert(v.Path)
		}
	}
	return paths
}

// Warnings reports the annotations that have no effect.
func (u HostUsage) Warnings(settings nodeconfig.Backups) (warnings []health.Problem) {
	warn := func(object health.Object, path, message string, hint shellword.Remedy) {
		warnings = append(warnings, health.Problem{
			Code: health.HostPathNotBackedUp, Severity: health.Warning, Object: object, Field: path, Message: message, Hint: hint,
		})
	}
	host := health.Object{Kind: "Host"}
	for _, v := range u.Unmet(settings) {
		if v.Object == (health.Object{}) {
			warn(host, v.Path, v.cause(), "back up while the node runs")
			continue
		}
		warn(v.Object, v.Path, v.cause(), "anyone who can edit that namespace may have written the annotation; if it is yours, "+
			"put the workload into the node's manifests, or give the directory a mode in backups.paths; otherwise remove the annotation")
	}

	// Without a valid request, the backup of the directory fails, which is reported as an error.
	requested, modes := u.requested(settings.HostPaths), nodeconfig.BackupModes()
	for _, v := range u.Volumes {
		if v.Mode != "" && !slices.Contains(modes, v.Mode) && requested.Has(v.Path) {
			requested.Delete(v.Path)
			message := fmt.Sprintf("the annotation %s has the invalid value %q, so backups use the mode of another request", wellknown.BackupVolumePrefix+v.Name, v.Mode)
			warn(host, v.Path, message, shellword.Remedyf("use one of %s", strings.Join(modes, ", ")))
		}
	}
	return warnings
}

func (v IgnoredVolume) cause() string {
	annotation := wellknown.BackupVolumePrefix + v.Name
	if v.Object == (health.Object{}) {
		return fmt.Sprintf("backups ignore the annotation %s, because an earlier release recorded it without checking who may have written it", annotation)
	}
	return fmt.Sprintf("backups ignore the annotation %s, because Pod Security does not admit hostPath volumes in namespace %s", annotation, v.Object.Namespace)
}
