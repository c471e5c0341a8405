package datacheck

import (
	"path"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

// A container is part of a workload, or of one replica if the replicas have their own claims.
type container struct {
	id     containerID
	doc    manifest.Document
	image  string
	isInit bool
	mounts []poddata.Mount
}

type containerID struct {
	workload manifest.Key
	replica  int
	name     string
}

func containersOf(docs ...manifest.Document) []container {
	var containers []container
	for _, d := range docs {
		for replica, spec := range rollout.SpecsOf(d) {
			mounts := poddata.Mounts(d.Key.Namespace, spec)
			for i, c := range slices.Concat(spec.InitContainers, spec.Containers) {
				containers = append(containers, container{
					id: containerID{d.Key, replica, c.Name}, doc: d, image: c.Image, isInit: i < len(spec.InitContainers),
					mounts: filter(mounts, func(m poddata.Mount) bool { return m.Container.Name == c.Name }),
				})
			}
		}
	}
	return containers
}

// mountAt returns the innermost mount that contains a path. It is zero if there is none.
func (c container) mountAt(name string) (found poddata.Mount) {
	for _, m := range c.mounts {
		if m.Contains(name) && len(m.Path) > len(found.Path) {
			found = m
		}
	}
	return found
}

// dataAt returns the data that the container has at a clean path, or "". A subPathExpr stays unexpanded.
func (c container) dataAt(name string) poddata.Location {
	m := c.mountAt(name)
	if m.Location == "" {
		return ""
	}
	for _, use := range m.Container.VolumeMounts {
		if path.Clean(use.MountPath) == m.Path {
			m.Location = m.Location.Join(use.SubPathExpr)
		}
	}
	return m.Location.Join(strings.TrimPrefix(name, m.Path))
}

// placeOf is dataAt, except that it returns the whole volume for a subPathExpr.
func (c container) placeOf(name string) poddata.Location {
	if m := c.mountAt(name); m.PerPod {
		return m.Location
	}
	return c.dataAt(name)
}

// mountsPartOf reports whether the container has some of the data at any path.
func (c container) mountsPartOf(data poddata.Location) bool {
	return slices.ContainsFunc(c.mounts, func(m poddata.Mount) bool { return m.Location != "" && m.Location.Overlaps(data) })
}

func (c container) hasSameImage(other container) bool {
	return poddata.Repository(c.image) == poddata.Repository(other.image)
}

// successorsAmong returns the containers that continue c after an edit: its namesake, or else those of the added
// containers that most likely are c under another name. An image that has moved to another container counts first.
func (c container) successorsAmong(after, added []container) []container {
	namesakes := filter(after, func(other container) bool { return other.id == c.id })
	if slices.ContainsFunc(namesakes, c.hasSameImage) {
		return namesakes
	}

	peers := filter(added, func(other container) bool {
		hasSameRole := other.isInit == c.isInit && rollout.IsLongRunning(other.id.workload) == rollout.IsLongRunning(c.id.workload)
		return hasSameRole && other.id.replica == c.id.replica
	})
	candidates := filter(peers, c.hasSameImage)
	if len(candidates) == 0 && len(namesakes) > 0 {
		return namesakes
	}
	if len(candidates) == 0 {
		candidates = filter(peers, func(other container) bool {
			return slices.ContainsFunc(c.mounts, func(m poddata.Mount) bool { return m.WritesData() && other.mountAt(m.Path).Path == m.Path })
		})
	}

	for _, isLikelier := range []func(container) bool{
		func(other container) bool {
			return slices.ContainsFunc(c.mounts, func(m poddata.Mount) bool { return m.WritesData() && other.dataAt(m.Path) == m.Location })
		},
		func(other container) bool { return other.id.workload.Name == c.id.workload.Name },
		func(other container) bool { return other.id.name == c.id.name },
	} {
		if likelier := filter(candidates, isLikelier); len(likelier) > 0 {
			candidates = likelier
		}
	}
	return candidates
}

// A move is data that a container had at a path, and that its successor does not have there.
type move struct {
	from container
	path string
	// isInner is set if the path was not a mount point.
	isInner bool
	// inImage is set for [ImageData], which from has as a further mount.
	inImage bool
	// successors is empty if the edit removes the container, and has several entries if a rename is ambiguous.
	successors []container
}

func (m move) isWritten() bool { return m.from.mountAt(m.path).WritesData() }

func (m move) data() poddata.Location { return m.from.dataAt(m.path) }

// moves returns the moves of the edit.
func (e change) moves() []move {
	before, after := e.lastStarted(), containersOf(e.After...)
	moves := movesBetween(before, after)
	for _, data := range e.ImageData {
		// The edit of a ConfigMap also replaces the pods of other applications.
		d, isOwn := rollout.Find(e.Before, data.Workload)
		if !isOwn {
			d, _ = rollout.Find(e.Others, data.Workload)
		}
		for _, c := range filter(containersOf(d), func(c container) bool { return c.id == containerID{data.Workload, 0, data.Container} }) {
			m := move{from: c, path: data.Path, inImage: true, successors: []container{c}}
			if isOwn {
				m.successors = c.successorsAmong(after, addedTo(before, after))
			}
			if data.IsSmall && !slices.ContainsFunc(m.successors, func(to container) bool { return to.mountAt(data.Path).WritesData() }) {
				continue
			}
			m.from.mounts = append(slices.Clip(c.mounts), poddata.Mount{Container: &v1.Container{}, Path: data.Path, Location: poddata.HostPath(data.Dir), Writable: true})
			moves = append(moves, m)
		}
	}
	return moves
}

// lastStarted returns the containers of Before. A workload without replicas has the data with which it last ran,
// because a move in between is checked only at its next start.
func (e change) lastStarted() []container {
	containers := containersOf(e.Before...)
	for _, c := range containers {
		for i, m := range c.mounts {
			at := slices.IndexFunc(e.LeftBehind, func(l LeftBehind) bool { return l.Unchecked && l.Workload == c.id.workload && l.Path == m.Path })
			if at >= 0 && isScaledToZero(c.doc) && c.id.replica == 0 {
				c.mounts[i].Location = e.LeftBehind[at].Data
			}
		}
	}
	return containers
}

func addedTo(before, after []container) []container {
	existed := sets.New[containerID]()
	for _, c := range before {
		existed.Insert(c.id)
	}
	return filter(after, func(c container) bool { return !existed.Has(c.id) })
}

// movesBetween compares claims by name, although two may have the same directory. A Job runs once, so it has no data
// to lose.
func movesBetween(before, after []container) []move {
	added := addedTo(before, after)
	var moves []move
	for _, c := range before {
		successors := c.successorsAmong(after, added)
		isScaledDown := c.id.replica > 0 && len(successors) == 0
		if !rollout.IsJob(c.id.workload) && !isScaledDown {
			moves = append(moves, c.movesTo(successors)...)
		}
	}
	return moves
}

func (c container) movesTo(successors []container) []move {
	var moves []move
	for _, m := range c.mounts {
		moves = append(moves, move{from: c, path: m.Path, successors: successors})
	}
	for _, successor := range successors {
		for _, m := range successor.mounts {
			if outer := c.mountAt(m.Path); isDataVolume(m) && outer.Path != m.Path && !outer.PerPod {
				moves = append(moves, move{from: c, path: m.Path, isInner: true, successors: successors})
			}
		}
	}
	return filter(moves, func(m move) bool {
		return m.data() != "" && !slices.ContainsFunc(successors, func(to container) bool { return to.dataAt(m.path) == m.data() })
	})
}

// SwitchesData reports whether an edit gives a container other data at a path at which it could write.
func SwitchesData(e rollout.Edit) bool {
	return slices.ContainsFunc(movesBetween(containersOf(e.Before...), containersOf(e.After...)), func(m move) bool {
		return m.isWritten() && slices.ContainsFunc(m.successors, func(to container) bool { return to.dataAt(m.path) != "" })
	})
}

func isMounted(docs []manifest.Document, data poddata.Location) bool {
	return slices.ContainsFunc(containersOf(docs...), func(c container) bool { return c.mountsPartOf(data) })
}

// RenamesData reports whether an edit runs the same images with data at the same paths, but switches some of that
// data. That is the result of a rename by search and replace.
func RenamesData(e rollout.Edit) bool {
	type program struct{ image, path string }
	programsOf := func(docs []manifest.Document) sets.Set[program] {
		programs := sets.New[program]()
		for _, m := range filter(rollout.MountsOf(docs...), poddata.Mount.WritesData) {
			programs.Insert(program{m.Container.Image, m.Path})
		}
		return programs
	}
	isSwitch := func(m move) bool {
		return m.isWritten() && !isMounted(e.After, m.data()) && slices.ContainsFunc(m.successors, func(to container) bool {
			return to.dataAt(m.path) != "" && to.hasSameImage(m.from) && !isMounted(e.Before, to.dataAt(m.path))
		})
	}
	return programsOf(e.Before).Equal(programsOf(e.After)) && slices.ContainsFunc(movesBetween(containersOf(e.Before...), containersOf(e.After...)), isSwitch)
}

func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool { return !keep(v) })
}
