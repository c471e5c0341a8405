package poddata

import (
	"slices"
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
// Silencing the warning is how 0.6.0 spelled that.
func DeclaresSharing(annotations map[string]string) bool {
	return annotations[SharingAnnotation] == "true" || strings.Contains(annotations[health.SilenceAnnotation], string(health.RolloutSharesData))
}

// A Program is one use of data by a container that runs as long as its pod.
type Program struct {
	// Image has neither tag nor digest.
	Image         string
	Command, Args []string
	Data          Location
}

// Programs returns an entry for each mount through which a container of a pod, or a sidecar, can write data that
// other pods may have too.
func Programs(namespace string, spec *corev1.PodSpec) []Program {
	var programs []Program
	for _, m := range Mounts(namespace, spec) {
		if c := m.Container; m.WritesData() && !m.Init && !m.PerPod {
			programs = append(programs, Program{Image: Repository(c.Image), Command: c.Command, Args: c.Args, Data: m.Location})
		}
	}
	return programs
}

// Duplicates returns the programs of a that b runs too: the same image, in any version, with the same
// command and arguments on the same data.
func (d Directories) Duplicates(a, b []Program) []Program {
	var duplicates []Program
	var others trees
	for i, p := range a {
		if i == 0 || !p.IsLike(a[i-1]) { // the programs of one container are adjacent
			var data []Location
			for _, other := range b {
				if p.IsLike(other) {
					data = append(data, other.Data)
				}
			}
			others = d.treesOf(data)
		}
		if others.overlaps(d.Resolve(p.Data)) {
			duplicates = append(duplicates, p)
		}
	}
	return duplicates
}

// IsLike reports whether two programs differ only in their data.
func (p Program) IsLike(other Program) bool {
	return p.Image == other.Image && slices.Equal(p.Command, other.Command) && slices.Equal(p.Args, other.Args)
}

// Repository returns an image's name without its tag and digest.
func Repository(image string) string {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return image
	}
	return named.Name()
}
