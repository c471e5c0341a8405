//go:build full

package differential

import (
	"regexp"
	"slices"
)

// An acceptedDifference is a way in which a scenario's pod may differ. Make each as narrow as possible.
type acceptedDifference struct {
	reason string
	// line matches "KEY: Holdfast has VALUE, upstream VALUE". A missing value is <nil>.
	line *regexp.Regexp
	// story, if set, must match the scenario's specs and its steps so far, as a failure prints them.
	story *regexp.Regexp
	// implies, if set, matches the other lines that follow from this difference.
	implies *regexp.Regexp
}

// withoutAccepted returns the lines that no accepted difference explains.
func withoutAccepted(lines []string, story string) []string {
	rest := slices.Clone(lines)
	for _, d := range accepted {
		if d.story != nil && !d.story.MatchString(story) || !slices.ContainsFunc(lines, d.line.MatchString) {
			continue
		}
		rest = slices.DeleteFunc(rest, d.line.MatchString)
		if d.implies != nil {
			rest = slices.DeleteFunc(rest, d.implies.MatchString)
		}
	}
	return rest
}

var accepted = []acceptedDifference{
	// By design; see docs/compatibility.md.
	{
		reason: "the top directory of a read-only volume is not writable",
		line:   re(`^inside\S*\.file\[/(v/(config|projected|downward|missing)|var/run/secrets/kubernetes.io/serviceaccount)\]\.mode: Holdfast has dg?rwxr[-w]xr-x,`),
	},
	{
		reason: "the tmpfs of a Secret or a projected volume has the kernel's default size",
		line:   re(`^pods\[pod\]\.volume\[(config|projected|downward|\*)\]\.(available|capacity)Bytes`),
	},
	{
		reason: "the capacity of an emptyDir is its limit",
		line:   re(`^pods\[pod\]\.volume\[scratch\]\.(available|capacity)Bytes`), story: re(`emptyDir: {sizeLimit`),
	},
	{reason: "a hostPath volume has stats", line: re(`^pods\[pod\]\.volume\[host\].*upstream <nil>`)},
	{
		reason: "the directories and termination messages of earlier runs count as ephemeral storage",
		line:   re(`^pods\[pod\]\.ephemeral-storage\.inodesUsed: Holdfast has \d\d, upstream \d\d?$`),
	},
	{
		reason: "an eviction's message names the largest parts",
		line:   re(`^status\.message: Holdfast has Pod ephemeral local storage usage exceeds.* The pod was using .*, upstream Pod ephemeral local storage usage exceeds`),
	},
	{reason: "a missing subPath leaves no directory in its volume", line: re(`^pods\[pod\]\.volume\[missing\]\.(inodesUsed|usedBytes)`)},

	// Upstream's faults.
	{
		reason: "upstream reads a pod's resources from its cgroup: in whole pages, with the kernel's value for no limit, and not at all once it is gone",
		line:   re(`^status\.resources\.(limits\.memory: .*, upstream \d+Ki|.*, upstream <nil>)$`),
	},
	{
		reason: "upstream converts a pod's CPU request to shares and back",
		line:   re(`^status\.resources\.requests\.cpu: Holdfast has 15500u, upstream 1[56]m$`),
	},
	{
		reason: "upstream reports one container's CPU limit as the pod's, although another container has none",
		line:   re(`^status\.resources\.limits\.cpu: Holdfast has <nil>,`), story: re(`name: (aux|side|init|late)`),
	},
	{
		reason:  "upstream can remove a container before it has reported the exit",
		line:    re(`\.terminated\.reason: Holdfast has \S+, upstream ContainerStatusUnknown$`),
		implies: re(`^status\.(phase|conditions\[\w*Ready\]|\w+Statuses)`),
	},
	{
		reason: "upstream can drop these fields when a container or a sandbox is gone",
		line:   re(`^status\.(podIP|\w+Statuses\[\w+\]\.(volumeMounts|user)).*, upstream <nil>$`), story: re(`step: (delete|exit|kill|fill|remove|patch {spec: {active)`),
	},
	{
		reason: "upstream forgets the last run of an init container with its sandbox",
		line:   re(`^status\.initContainerStatuses\[\w+\]\.(restartCount: Holdfast has [1-9]|lastState)`), story: re(`step: kill the sandbox`),
	},
	{
		reason: "upstream's first probe comes at any time within a period, and can kill a program that is still starting",
		line:   re(`^status\.containerStatuses\[main\]\.restartCount: Holdfast has 0,`), story: re(`sleep 3; : >/tmp/warm; exec workload`),
		implies: re(`^journal|\.lastState\.`),
	},

	// Harmless.
	{
		reason: "Holdfast quotes the API's error for a missing object",
		line:   re(`\.waiting\.message: Holdfast has (secret|configmap)s "\S+" not found, upstream (secret|configmap) "\S+" not found$`),
	},
	{reason: "an ephemeral container has started too", line: re(`^status\.ephemeralContainerStatuses\[\w+\]\.started.*upstream <nil>$`)},
	{reason: "only the token's file has the pod's user, and not its symlink", line: re(`\.file\[[^*]*/token\]\.owner: Holdfast has 0:`)},
	{reason: "every condition has its generation", line: re(`^status\.conditions\[AllContainersRestarting\]\.observedGeneration.*upstream <nil>$`)},
}
