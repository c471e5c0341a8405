package datacheck

import (
	"path"
	"slices"
	"strings"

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
	// argv is the command with its arguments.
	argv   []string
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
					argv:   slices.Concat(c.Command, c.Args),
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

// mountsPartOf reports whether the container has some of the data at any path.
func (c container) mountsPartOf(data poddata.Location) bool {
	return slices.ContainsFunc(c.mounts, func(m poddata.Mount) bool { return m.Location != "" && m.Location.Overlaps(data) })
}

func (c container) hasSameImage(other container) bool {
	return poddata.Repository(c.image) == poddata.Repository(other.image)
}

// hasSameTask reports whether two init containers, or two versions of a Job, run the same command on the same paths.
func (c container) hasSameTask(other container) bool {
	hasSameRole := (c.isInit && other.isInit) || c.id == other.id
	hasSamePaths := slices.EqualFunc(c.mounts, other.mounts, func(a, b poddata.Mount) bool { return a.Path == b.Path })
	return hasSameRole && hasSamePaths && c.hasSameImage(other) && slices.Equal(c.argv, other.argv)
}

// renamedTo returns those among the added containers that most likely continue to run c's image.
func (c container) renamedTo(added []container) []container {
	candidates := filter(added, func(other container) bool {
		hasSameRole := other.isInit == c.isInit && rollout.IsLongRunning(other.id.workload) == rollout.IsLongRunning(c.id.workload)
		return hasSameRole && other.id.replica == c.id.replica && other.hasSameImage(c)
	})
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
	// isInner is set if the path was not a mount point, and the edit mounts another volume over it.
	isInner bool
	// to has the successor. It is empty if the edit removes the container, and has several if a rename is ambiguous.
	to []container
	arrival
}

// continued returns the possible loss of a move after which exactly one container runs, with another volume.
func (m move) continued() (_ loss, ok bool) {
	if len(m.to) != 1 || isScaledToZero(m.to[0].doc) {
		return loss{}, false
	}
	l := loss{from: m.from, to: m.to[0], path: m.path}
	return l, l.target() != ""
}

func (m move) isWritten() bool { return m.from.mountAt(m.path).WritesData() }

func (m move) data() poddata.Location { return m.from.dataAt(m.path) }

// movesBetween returns the moves of the data that containers could write.
func movesBetween(before, after []container) []move {
	return filter(allMovesBetween(before, after), move.isWritten)
}

// allMovesBetween returns the moves of an edit, also of read-only data. It compares claims by name, although two may
// have the same directory. A Job runs once, so it has no data to lose.
func allMovesBetween(before, after []container) []move {
	byID := map[containerID][]container{}
	for _, c := range after {
		byID[c.id] = []container{c}
	}
	existed := sets.New[containerID]()
	for _, c := range before {
		existed.Insert(c.id)
	}
	added := filter(after, func(c container) bool { return !existed.Has(c.id) })

	var moves []move
	for _, c := range before {
		successors := byID[c.id]
		if !slices.ContainsFunc(successors, c.hasSameImage) {
			if renamed := c.renamedTo(added); len(renamed) > 0 {
				successors = renamed
			}
		}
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
		moves = append(moves, move{from: c, path: m.Path, to: successors})
	}
	for _, successor := range successors {
		for _, m := range successor.mounts {
			if outer := c.mountAt(m.Path); m.Writable && outer.Writable && outer.Path != m.Path && successor.dataAt(outer.Path) == outer.Location {
				moves = append(moves, move{from: c, path: m.Path, isInner: true, to: successors})
			}
		}
	}
	hasSameName := func(a, b poddata.Location) bool { return a == b }
	return filter(moves, func(m move) bool { return m.data() != "" && !m.isVoid(hasSameName) })
}

// isVoid reports whether a successor has the same data at the same path after all.
func (m move) isVoid(isSame func(a, b poddata.Location) bool) bool {
	return slices.ContainsFunc(m.to, func(to container) bool { return isSame(to.dataAt(m.path), m.data()) })
}

// Targets returns the volumes that an edit puts at the paths where containers had other data.
func Targets(e rollout.Edit) []poddata.Location {
	var targets []poddata.Location
	for _, m := range movesBetween(containersOf(e.Before...), containersOf(e.After...)) {
		for _, to := range m.to {
			if target := to.dataAt(m.path); target != "" {
				targets = append(targets, target)
			}
		}
	}
	return targets
}

// A Switch gives an image other data at the same path. No container had To before, and none has From afterwards.
type Switch struct{ From, To poddata.Location }

// Switches returns the switches of an edit.
func Switches(e rollout.Edit) []Switch {
	var switches []Switch
	for _, m := range movesBetween(containersOf(e.Before...), containersOf(e.After...)) {
		for _, to := range m.to {
			s := Switch{From: m.data(), To: to.dataAt(m.path)}
			if s.To != "" && to.hasSameImage(m.from) && !isMounted(e.Before, s.To) && !isMounted(e.After, s.From) {
				switches = append(switches, s)
			}
		}
	}
	return switches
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
	return programsOf(e.Before).Equal(programsOf(e.After)) && len(Switches(e)) > 0
}

func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool { return !keep(v) })
}
