package nodeconfig

import (
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// RemovedSettings are the keys of a configuration file that no longer have a choice: the node always behaves as if they
// were true. A file may still set them to true. It is rejected if it sets one to false, so that an upgrade stops
// before it changes what the owner relies on.
type RemovedSettings struct {
	ExtendedPodFields *bool `json:"extendedPodFields,omitempty"`
	StrictSubPathExpr *bool `json:"strictSubPathExpr,omitempty"`
	UseMemAvailable   *bool `json:"useMemAvailable,omitempty"`
	WaitForDevices    *bool `json:"waitForDevices,omitempty"`
}

// A removedSetting is one of the [RemovedSettings], with the step that prepares a node on which it is false.
type removedSetting struct {
	field string
	value *bool
	step  shellword.Remedy
}

// present returns the settings that the file has.
func (r RemovedSettings) present() []removedSetting {
	all := []removedSetting{
		{
			"extendedPodFields", r.ExtendedPodFields,
			"remove httpGet.protocol, grpc.mode, emptyDir.mode, and a volume's defaultUser and user from the Jobs that must not run again",
		},
		{
			"strictSubPathExpr", r.StrictSubPathExpr,
			"replace each subPathExpr that has an empty variable by the subPath that it expands to",
		},
		{
			"useMemAvailable", r.UseMemAvailable,
			"check that MemAvailable in /proc/meminfo stays above memory.available of kubelet.evictionHard",
		},
		{
			"waitForDevices", r.WaitForDevices,
			"remove the hostPath volumes of devices that the host does not have",
		},
	}
	return slices.DeleteFunc(all, func(s removedSetting) bool { return s.value == nil })
}

// problems returns a problem for each setting that is false. lineOf returns the line of a field.
func (r RemovedSettings) problems(lineOf func(field string) int) []manifest.Problem {
	var problems []manifest.Problem
	for _, s := range r.present() {
		if !*s.value {
			problems = append(problems, manifest.Problem{
				Line:    lineOf(s.field),
				Field:   s.field,
				Message: "false is no longer supported",
				Hint:    s.step + ", and then remove this setting",
			})
		}
	}
	return problems
}
