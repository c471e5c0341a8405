package rollout

import (
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

// A dataMount is a writable mount of a store in a container of a server.
type dataMount struct {
	v1.VolumeMount
	store     store
	doc       manifest.Document
	container v1.Container
}

// A remount moves a store to another path of a program, or changes its subPath.
type remount struct{ from, to dataMount }

// remountRemedy must not advise a copy into the volume. If the edit corrects an earlier typo, the volume has the
// real data, and the container a new, empty database.
const remountRemedy = "if the new mount is a mistake, correct it; if the program is to use the new path, name it in the container's arguments or environment; " +
	"or, if the program will find its files there anyway, " + skipChecks +
	"; if the old mount was the mistake, first save the files that the program has written outside the volume"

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
		if e.NeverWorked && !s.hasReadyPod(r.from.doc.Key) {
			continue // the present mount may be why the workload does not start
		}
		known, err := c.knownPaths(ctx, e, r.to)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(known, r.reaches) {
			f.hold(r.to.doc, "", fmt.Sprintf("the mount of volume %q would change from %s to %s, but nothing tells container %s to look for its data there, so it may start empty",
				r.to.Name, r.from.place(), r.to.place(), r.to.container.Name), remountRemedy)
		}
	}
	return f.Problems, nil
}

// reaches reports whether the move brings a path of the container into the volume.
func (r remount) reaches(name string) bool { return r.to.contains(name) && !r.from.contains(name) }

// contains reports whether a path of the container is in the volume.
func (m dataMount) contains(name string) bool {
	return strings.HasPrefix(path.Clean(name)+"/", path.Clean(m.MountPath)+"/")
}

var absolutePath = regexp.MustCompile(`/[^\s"'<>,;:=]+`)

// knownPaths returns the paths that the program of a container is told about: the VOLUME directories of its
// image, and the absolute paths in its command line, environment, ConfigMaps and Secrets.
func (c *Cluster) knownPaths(ctx context.Context, e Edit, m dataMount) ([]string, error) {
	settings := slices.Concat(m.container.Command, m.container.Args, []string{m.container.WorkingDir})
	for _, variable := range m.container.Env {
		settings = append(settings, variable.Value)
	}
	for _, key := range ConfigOf(m.doc) {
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
	declared, err := c.ImageVolumes(ctx, m.container.Image)
	return append(paths, declared...), err
}

// remounts returns the remounts of an edit, even if it renames workloads, containers or volumes. A return to a
// good revision has none.
func (e Edit) remounts() []remount {
	if e.Restores {
		return nil
	}
	before, after := dataMountsOf(e.Before), dataMountsOf(e.After)

	var remounts []remount
	for _, from := range before {
		successors := from.successors(before, after)
		if slices.ContainsFunc(successors, from.hasSamePlace) {
			continue
		}
		for _, to := range successors {
			existed := slices.ContainsFunc(before, func(old dataMount) bool {
				return old.store == to.store && old.hasSameContainer(from) && old.hasSamePlace(to)
			})
			changesOnePart := path.Clean(to.MountPath) == path.Clean(from.MountPath) || path.Clean(to.SubPath) == path.Clean(from.SubPath)
			if !existed && changesOnePart && !from.isReplaced(to, after) {
				remounts = append(remounts, remount{from: from, to: to})
			}
		}
	}
	return remounts
}

// successors returns the mounts of m's store in the container that replaces m's container. That is the container of
// the same name and workload, or else a new container with the same image, in any version.
func (m dataMount) successors(before, after []dataMount) []dataMount {
	var same, renamed []dataMount
	for _, other := range after {
		switch {
		case other.store != m.store:
		case other.hasSameContainer(m):
			same = append(same, other)
		case !slices.ContainsFunc(before, other.hasSameContainer) && poddata.Repository(other.container.Image) == poddata.Repository(m.container.Image):
			renamed = append(renamed, other)
		}
	}
	if len(same) > 0 {
		return same
	}
	return renamed
}

// isReplaced reports whether another store has m's path in the container of to. The checks of claims and host
// directories cover such an edit.
func (m dataMount) isReplaced(to dataMount, after []dataMount) bool {
	return slices.ContainsFunc(after, func(other dataMount) bool {
		return other.store != m.store && other.hasSameContainer(to) && path.Clean(other.MountPath) == path.Clean(m.MountPath)
	})
}

func (m dataMount) hasSameContainer(other dataMount) bool {
	return m.doc.Key == other.doc.Key && m.container.Name == other.container.Name
}

func (m dataMount) hasSamePlace(other dataMount) bool {
	return path.Clean(m.MountPath) == path.Clean(other.MountPath) && path.Clean(m.SubPath) == path.Clean(other.SubPath)
}

func (m dataMount) place() string {
	if m.SubPath == "" {
		return m.MountPath
	}
	return m.MountPath + " with subPath " + m.SubPath
}

// dataMountsOf returns the data mounts of the servers among docs. The store of a claim template is its first claim.
func dataMountsOf(docs []manifest.Document) []dataMount {
	var mounts []dataMount
	for _, d := range docs {
		pod, _ := d.Pod()
		if pod == nil || !IsServer(d.Key) {
			continue
		}
		stores := storesByVolume(d, pod)
		if set, ok := d.Object.(*appsv1.StatefulSet); ok {
			for i, claim := range generatedClaims(d, 0) {
				stores[set.Spec.VolumeClaimTemplates[i].Name] = store{claim: claim}
			}
		}
		for _, c := range pod.Spec.Containers {
			for _, m := range c.VolumeMounts {
				if s, ok := stores[m.Name]; ok && !m.ReadOnly {
					mounts = append(mounts, dataMount{VolumeMount: m, store: s, doc: d, container: c})
				}
			}
		}
	}
	return mounts
}
