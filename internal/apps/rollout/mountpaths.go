package rollout

import (
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A remount moves a volume with persistent data to another path of a container, or changes its subPath.
type remount struct {
	// doc and container are those of the new version.
	doc       manifest.Document
	container v1.Container
	from, to  v1.VolumeMount
}

// remountRemedy must not advise a copy into the volume. If the edit corrects an earlier typo, the volume has the
// real data, and the container a new, empty database.
const remountRemedy = "if the new mount is a mistake, correct it; if it is right, what the container has written outside its volumes will be erased: " +
	"stop its clients and save that data outside the pod, without overwriting the volume; then " + skipChecks

// CheckMounts returns a problem for each volume with data that an edit moves to where its program is not known
// to look. The program would start without its data, and write to a directory that is erased with the container.
// CheckMounts inspects the new images, so they should have been pulled.
func (c *Cluster) CheckMounts(ctx context.Context, e Edit) ([]manifest.Problem, error) {
	remounts := e.remounts()
	if len(remounts) == 0 {
		return nil, nil
	}
	s, err := c.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	return c.checkRemounts(ctx, e, remounts, s)
}

func (c *Cluster) checkRemounts(ctx context.Context, e Edit, remounts []remount, s *Snapshot) ([]manifest.Problem, error) {
	var f Findings
	for _, r := range remounts {
		if e.Unproven && !s.hasReadyPod(r.doc.Key) {
			continue // the present mount may be why the workload does not start
		}
		known, err := c.knownPaths(ctx, e, r)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(known, r.reaches) {
			f.hold(r.doc, "", fmt.Sprintf("volume %s would move from %s to %s, but nothing tells container %s to look for its data there, so it may start empty",
				r.from.Name, describeMount(r.from), describeMount(r.to), r.container.Name), remountRemedy)
		}
	}
	return f.Problems, nil
}

// reaches reports whether the move brings a path of the container into the volume.
func (r remount) reaches(name string) bool {
	isIn := func(m v1.VolumeMount) bool {
		return strings.HasPrefix(path.Clean(name)+"/", path.Clean(m.MountPath)+"/")
	}
	return isIn(r.to) && !isIn(r.from)
}

var absolutePath = regexp.MustCompile(`/[^\s"'<>,;:=]+`)

// knownPaths returns the paths that the program of a container is told about: the VOLUME directories of its
// image, and the absolute paths in its command line, environment, ConfigMaps and Secrets.
func (c *Cluster) knownPaths(ctx context.Context, e Edit, r remount) ([]string, error) {
	settings := slices.Concat(r.container.Command, r.container.Args, []string{r.container.WorkingDir})
	for _, variable := range r.container.Env {
		settings = append(settings, variable.Value)
	}
	for _, key := range ConfigOf(r.doc) {
		live, err := c.Data(ctx, key)
		if err != nil {
			return nil, err
		}
		for _, value := range live.after(Edit{After: e.Expected}, key).after(e, key) {
			settings = append(settings, string(value))
		}
	}
	paths := absolutePath.FindAllString(strings.Join(settings, " "), -1)

	if c.ImageVolumes == nil {
		return paths, nil
	}
	declared, err := c.ImageVolumes(ctx, r.container.Image)
	return append(paths, declared...), err
}

// remounts returns the remounts in the containers of the edit's servers. A return to a good revision has none.
func (e Edit) remounts() []remount {
	if e.Restores {
		return nil
	}
	var remounts []remount
	for _, c := range e.Changed() {
		if !IsServer(c.New.Key) {
			continue
		}
		before, _ := c.Old.Pod()
		after, _ := c.New.Pod()
		stores := storesOf(c.Old)
		for _, old := range before.Spec.Containers {
			i := slices.IndexFunc(after.Spec.Containers, func(other v1.Container) bool { return other.Name == old.Name })
			if i < 0 {
				continue
			}
			container := after.Spec.Containers[i]
			for _, from := range old.VolumeMounts {
				_, isStore := stores[path.Clean(from.MountPath)]
				isData := !from.ReadOnly && (isStore || hasClaimTemplate(c.Old, from.Name))
				if to, moved := movedTo(from, old.VolumeMounts, container.VolumeMounts); isData && moved {
					remounts = append(remounts, remount{doc: c.New, container: container, from: from, to: to})
				}
			}
		}
	}
	return remounts
}

// movedTo returns the mount of after to which a mount of before has moved. If its path gets another volume,
// that is no move: the checks of claims and host directories cover it.
func movedTo(from v1.VolumeMount, before, after []v1.VolumeMount) (_ v1.VolumeMount, moved bool) {
	if to, ok := mountAt(after, from.MountPath); ok {
		return to, to.Name == from.Name && !sameSubPath(to, from)
	}
	for _, to := range after {
		if _, wasMounted := mountAt(before, to.MountPath); !wasMounted && to.Name == from.Name && sameSubPath(to, from) {
			return to, true
		}
	}
	return v1.VolumeMount{}, false
}

func mountAt(mounts []v1.VolumeMount, at string) (_ v1.VolumeMount, ok bool) {
	i := slices.IndexFunc(mounts, func(m v1.VolumeMount) bool { return path.Clean(m.MountPath) == path.Clean(at) })
	if i < 0 {
		return v1.VolumeMount{}, false
	}
	return mounts[i], true
}

func sameSubPath(a, b v1.VolumeMount) bool { return path.Clean(a.SubPath) == path.Clean(b.SubPath) }

func describeMount(m v1.VolumeMount) string {
	if m.SubPath == "" {
		return m.MountPath
	}
	return m.MountPath + " with subPath " + m.SubPath
}
