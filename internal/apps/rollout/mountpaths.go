package rollout

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A remount moves a volume with persistent data to another path of a container, or changes its subPath.
type remount struct {
	doc                         manifest.Document
	container, volume, from, to string
	// dir is the volume's host directory, or "" for a claim.
	dir string
}

// remountRemedy must not advise a copy into the volume. If the edit corrects an earlier typo, the volume has the
// real data, and the container a new, empty database.
const remountRemedy = "if the new mount is a mistake, correct it; if it is right, what the container has written outside its volumes will be erased: " +
	"stop its clients and save that data outside the pod, without overwriting the volume; then " + skipChecks

// checkMountPaths holds an edit that moves a volume away from the path at which an unchanged program expects it.
// The program would start without its data, and write to a directory that is erased with the container.
func (c *Cluster) checkMountPaths(ctx context.Context, e Edit, s *Snapshot, f *Findings) error {
	if e.Restores {
		return nil
	}
	for _, r := range e.remounts() {
		if w := s.workloads[ObjectOf(r.doc.Key)]; w != nil && w.desired > 0 && countReady(w.pods()) == 0 {
			continue // the present mount may be why the workload does not start
		}
		if r.dir != "" {
			empty, err := c.isEmpty(ctx, e, store{dir: r.dir})
			if empty || errors.Is(err, errUnresponsive) {
				continue
			}
			if err != nil {
				return err
			}
		}
		f.hold(r.doc, "", fmt.Sprintf("volume %s would move from %s to %s, but container %s has the same image and no new setting for that path, so it may start without its data", r.volume, r.from, r.to, r.container),
			remountRemedy)
	}
	return nil
}

// remounts returns the remounts in containers whose program and configuration the edit does not change.
func (e Edit) remounts() []remount {
	var remounts []remount
	for _, c := range e.Changed() {
		if !IsServer(c.New.Key) || len(e.changedUses(c.New)) > 0 || !slices.Equal(ConfigOf(c.Old), ConfigOf(c.New)) {
			continue
		}
		before, _ := c.Old.Pod()
		after, _ := c.New.Pod()
		for _, old := range before.Spec.Containers {
			i := slices.IndexFunc(after.Spec.Containers, func(other v1.Container) bool { return runsSameProgram(old, other) })
			if i < 0 {
				continue
			}
			for _, m := range old.VolumeMounts {
				s, isStore := storesOf(c.Old)[path.Clean(m.MountPath)]
				isData := !m.ReadOnly && (isStore || hasClaimTemplate(c.Old, m.Name))
				if to := movedTo(m, after.Spec.Containers[i].VolumeMounts); isData && to != "" {
					remounts = append(remounts, remount{doc: c.New, container: old.Name, volume: m.Name, from: describeMount(m), to: to, dir: s.dir})
				}
			}
		}
	}
	return remounts
}

// runsSameProgram reports whether two containers agree in everything that can name a data directory.
func runsSameProgram(a, b v1.Container) bool {
	mounts := slices.Concat(a.VolumeMounts, b.VolumeMounts)
	namesNoMount := func(text string) bool {
		return !slices.ContainsFunc(mounts, func(m v1.VolumeMount) bool { return strings.Contains(text, path.Clean(m.MountPath)) })
	}
	program := func(c v1.Container) v1.Container {
		return v1.Container{
			Name: c.Name, Image: c.Image, WorkingDir: c.WorkingDir, EnvFrom: c.EnvFrom,
			Args: slices.DeleteFunc(slices.Concat(c.Command, c.Args), namesNoMount),
			Env:  slices.DeleteFunc(slices.Clone(c.Env), func(e v1.EnvVar) bool { return e.ValueFrom == nil && namesNoMount(e.Value) }),
		}
	}
	return equality.Semantic.DeepEqual(program(a), program(b))
}

// movedTo describes where a mount has moved, or "". It ignores a move whose old path gets another
// volume, and a move to a subdirectory, which is the remedy for a volume that an image's VOLUME hides.
func movedTo(old v1.VolumeMount, mounts []v1.VolumeMount) string {
	from, to := path.Clean(old.MountPath), ""
	for _, m := range mounts {
		switch at := path.Clean(m.MountPath); {
		case at == from && m.Name == old.Name && path.Clean(m.SubPath) != path.Clean(old.SubPath):
			return describeMount(m)
		case at == from, m.Name == old.Name && strings.HasPrefix(at, from+"/"):
			return ""
		case m.Name == old.Name && m.SubPath == old.SubPath:
			to = describeMount(m)
		}
	}
	return to
}

func describeMount(m v1.VolumeMount) string {
	if m.SubPath == "" {
		return m.MountPath
	}
	return m.MountPath + " with subPath " + m.SubPath
}
