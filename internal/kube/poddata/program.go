package poddata

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/distribution/reference"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// SharingAnnotation is "true" on a workload, a pod or a HelmChart whose program can share its data with
// other instances of itself.
const SharingAnnotation = "holdfast.dev/shares-data"

// SharingRemedy says how to declare that the pods of a workload may write the same data.
const SharingRemedy = `if the program can share its files, add the annotation ` + SharingAnnotation + `: "true" to the workload or its HelmChart`

// DeclaresSharing reports whether the annotations of an object declare that its program can share its data.
// Silencing the warning about shared data counts as such a declaration.
func DeclaresSharing(annotations map[string]string) bool {
	return annotations[SharingAnnotation] == "true" || strings.Contains(annotations[health.SilenceAnnotation], string(health.RolloutSharesData))
}

// A Program is one use of data by a container that runs as long as its pod.
type Program struct {
	Identity Identity
	Data     Location
}

// An Identity is the digest of a container's image, without its tag and digest, and of its command and arguments.
type Identity [sha256.Size]byte

func identityOf(c *corev1.Container) Identity {
	return sha256.Sum256(fmt.Appendf(nil, "%q %q %q", Repository(c.Image), c.Command, c.Args))
}

// Programs returns an entry for each mount through which a container of a pod, or a sidecar, can write data that
// other pods may have too.
func Programs(namespace string, spec *corev1.PodSpec) []Program {
	var programs []Program
	identities := map[*corev1.Container]Identity{}
	for _, m := range Mounts(namespace, spec) {
		if !m.WritesData() || m.Init || m.PerPod {
			continue
		}
		if _, ok := identities[m.Container]; !ok {
			identities[m.Container] = identityOf(m.Container)
		}
		programs = append(programs, Program{Identity: identities[m.Container], Data: m.Location})
	}
	return programs
}

// Duplicates returns the programs of a that b runs too: the same image, in any version, with the same
// command and arguments on the same data.
func (d Directories) Duplicates(a, b []Program) []Program {
	others := d.treesByIdentity(b)
	var duplicates []Program
	for _, p := range a {
		if others[p.Identity].overlaps(d.Resolve(p.Data)) {
			duplicates = append(duplicates, p)
		}
	}
	return duplicates
}

func (d Directories) treesByIdentity(programs []Program) map[Identity]trees {
	data := map[Identity][]Location{}
	for _, p := range programs {
		data[p.Identity] = append(data[p.Identity], p.Data)
	}
	byIdentity := map[Identity]trees{}
	for identity, locations := range data {
		byIdentity[identity] = d.treesOf(locations)
	}
	return byIdentity
}

// DuplicatePairs returns, for each list of programs, the sorted indexes of the other lists with which it has
// [Directories.Duplicates]. It takes no step for the pairs that have none.
func (d Directories) DuplicatePairs(lists [][]Program) [][]int {
	type use struct {
		prefix string
		list   int
	}
	byIdentity := map[Identity][]use{}
	for i, programs := range lists {
		for identity, prefixes := range d.treesByIdentity(programs) {
			for _, prefix := range prefixes {
				byIdentity[identity] = append(byIdentity[identity], use{prefix, i})
			}
		}
	}

	pairs := make([][]int, len(lists))
	found := sets.New[[2]int]()
	for _, uses := range byIdentity {
		// In this order, the locations inside a directory follow it directly.
		slices.SortFunc(uses, func(a, b use) int { return strings.Compare(a.prefix, b.prefix) })
		for i, outer := range uses {
			for _, inner := range uses[i+1:] {
				if !strings.HasPrefix(inner.prefix, outer.prefix) {
					break
				}
				found.Insert([2]int{outer.list, inner.list}, [2]int{inner.list, outer.list})
			}
		}
	}
	for pair := range found {
		pairs[pair[0]] = append(pairs[pair[0]], pair[1])
	}
	for _, others := range pairs {
		slices.Sort(others)
	}
	return pairs
}

// Repository returns an image's name without its tag and digest.
func Repository(image string) string {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return image
	}
	return named.Name()
}
