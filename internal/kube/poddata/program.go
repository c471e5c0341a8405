package poddata

import (
	"crypto/sha256"
	"fmt"
	"strings"

	"github.com/distribution/reference"
	corev1 "k8s.io/api/core/v1"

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
	data := map[Identity][]Location{}
	for _, p := range b {
		data[p.Identity] = append(data[p.Identity], p.Data)
	}
	others := map[Identity]trees{}
	for identity, locations := range data {
		others[identity] = d.treesOf(locations)
	}

	var duplicates []Program
	for _, p := range a {
		if others[p.Identity].overlaps(d.Resolve(p.Data)) {
			duplicates = append(duplicates, p)
		}
	}
	return duplicates
}

// Repository returns an image's name without its tag and digest.
func Repository(image string) string {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return image
	}
	return named.Name()
}
