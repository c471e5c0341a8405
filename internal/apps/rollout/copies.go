package rollout

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A copiedMount gives a second workload with the same program all the data of an applied workload. That is the result
// of a manifest that was copied and renamed, but still names the original's volumes.
type copiedMount struct{ original, second dataMount }

// MayCopy reports whether [Cluster.CheckCopies] can find a problem in an edit.
func (e Edit) MayCopy() bool { return len(e.copiedMounts()) > 0 }

// CheckCopies returns a problem for each workload that would start as a copy of another on the same data. Only data
// in a VOLUME of the image counts. That is the program's own state, unlike a directory that two web servers read.
func (c *Cluster) CheckCopies(ctx context.Context, e Edit) ([]manifest.Problem, error) {
	if c.ImageVolumes == nil {
		return nil, nil
	}
	var f Findings
	for _, m := range e.copiedMounts() {
		declared, err := c.ImageVolumes(ctx, m.original.container.Image)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(declared, m.original.contains) {
			continue
		}
		f.hold(m.second.doc, "",
			fmt.Sprintf("it would run the same program as %s on %s, and two servers on the same files can destroy a database", m.original.doc.Key, m.original.store),
			fmt.Sprintf(`give it a volume of its own; or, if it replaces %s, remove that workload; if the program can share its files, add the annotation "%s: %s"`,
				m.original.doc.Key.Name, health.SilenceAnnotation, health.RolloutSharesData))
	}
	return f.Problems, nil
}

// copiedMounts returns the copies that an edit introduces. Workloads that are added together were written to share
// their data, so neither is a copy.
func (e Edit) copiedMounts() []copiedMount {
	before, after := exclusiveMountsOf(e.Before), exclusiveMountsOf(e.After)

	var added []dataMount
	applied := exclusiveMountsOf(e.Others)
	for _, m := range after {
		existed := slices.ContainsFunc(before, func(old dataMount) bool { return old.doc.Key == m.doc.Key && old.hasSameData(m) })
		if existed {
			applied = append(applied, m)
		} else {
			added = append(added, m)
		}
	}

	var copies []copiedMount
	for _, second := range added {
		for _, original := range applied {
			if original.doc.Key != second.doc.Key && original.hasSameData(second) && isCopy(original, second) {
				copies = append(copies, copiedMount{original: original, second: second})
			}
		}
	}
	return copies
}

// exclusiveMountsOf returns the data mounts of the servers that have replicas, and are not annotated as able to share data.
func exclusiveMountsOf(docs []manifest.Document) []dataMount {
	return slices.DeleteFunc(dataMountsOf(docs), func(m dataMount) bool {
		silenced := m.doc.Meta().GetAnnotations()[health.SilenceAnnotation]
		return replicasOf(m.doc) == 0 || strings.Contains(silenced, string(health.RolloutSharesData))
	})
}

// isCopy reports whether the container of second runs the program of original, in any version, on all of its data. Two
// instances that share a media library, but have their own settings, are no copies.
func isCopy(original, second dataMount) bool {
	if !slices.Equal(programOf(original.container), programOf(second.container)) {
		return false
	}
	mounts := dataMountsOf([]manifest.Document{second.doc})
	for _, m := range dataMountsOf([]manifest.Document{original.doc}) {
		if m.hasSameContainer(original) && !slices.ContainsFunc(mounts, m.hasSameData) {
			return false
		}
	}
	return true
}

// programOf returns a container's image without its version, and its command line up to the first flag. Those words
// distinguish the roles of one image, such as a server and its worker.
func programOf(c v1.Container) []string {
	words := slices.Concat([]string{repositoryOf(c.Image)}, c.Command, c.Args)
	if i := slices.IndexFunc(words, func(word string) bool { return strings.HasPrefix(word, "-") }); i > 0 && !isShell(words[i-1]) {
		return words[:i]
	}
	return words
}

// isShell reports whether a program is a shell, whose script follows a flag.
func isShell(program string) bool {
	return slices.Contains([]string{"sh", "ash", "bash", "dash"}, path.Base(program))
}

func (m dataMount) hasSameData(other dataMount) bool {
	return m.store == other.store && m.hasSamePlace(other) && m.SubPathExpr == "" && other.SubPathExpr == ""
}
