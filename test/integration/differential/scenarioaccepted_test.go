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
	// story, if set, must match the scenario's specs and its steps so far, as a failure prints them. The line
	// [finished] may follow them.
	story *regexp.Regexp
	// implies, if set, matches the other lines that follow from this difference.
	implies *regexp.Regexp
}

// finished ends a story once upstream's pod has finished.
const finished = "the pod has finished"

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
		line:   re(`^inside\S*\.file\[/(v/(config|projected|downward|missing)|var/run/secrets/kubernetes.io/serviceaccount)\]\.mode: Holdfast has dg?rwxr[-w]xr-x, upstream dg?t?rwxrwxrwx$`),
	},
	{
		reason: "the tmpfs of a projected or downward API volume has the kernel's default size",
		line:   re(`^pods\[pod\]\.volume\[(projected|downward|\*)\]\.(available|capacity)Bytes: Holdfast has \d`),
	},
	{
		reason: "the tmpfs of a Secret has the kernel's default size",
		line:   re(`^pods\[pod\]\.volume\[(config|part)\]\.(available|capacity)Bytes: Holdfast has \d`), story: re(`name: (config|part), secret:`),
	},
	{
		reason: "the capacity of an emptyDir is its limit",
		line:   re(`^pods\[pod\]\.volume\[scratch\]\.(available|capacity)Bytes: Holdfast has 1\.0\d+e\+09,`), story: re(`emptyDir: {sizeLimit`),
	},
	{reason: "a hostPath volume has stats", line: re(`^pods\[pod\]\.volume\[host\].*upstream <nil>`)},
	{
		reason: "the default interface is that of the default route, not always eth0",
		line:   re(`^pods\[pod\]\.network\.(name|[rt]x\w+): .*, upstream (<nil>)?$`), story: re(`hostNetwork: true`),
	},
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
		reason: "upstream reads a pod's memory limit from its cgroup: in whole pages, and with the value that cgroup v1 has for no limit",
		line:   re(`^status\.resources\.limits\.memory: Holdfast has (100M, upstream 97\d{3}Ki|\S+, upstream 9007199254740\d{3}Ki)$`),
	},
	{
		reason: "upstream reads a pod's CPU request from its cgroup, and the weights of cgroup v2 are coarse",
		line:   re(`^status\.resources\.requests\.cpu: Holdfast has (1[06]m, upstream <nil>|30m, upstream 28m)$`),
	},
	{
		reason: "upstream reads the last resources of a pod from its cgroup, which has only some of them, or is gone",
		line:   re(`^status\.resources\.\S+: .*, upstream <nil>$`), story: re(finished),
	},
	{
		reason: "upstream keeps one container's limit from a pod's first status, although another container and the cgroup have none",
		line:   re(`^status\.resources\.limits\.(cpu|memory): Holdfast has <nil>, upstream (500m|64Mi|100M)$`), story: re(`name: (aux|side|init|late)`),
	},
	{
		reason: "upstream can remove the containers of a pod that ends or restarts before it has reported their exits",
		line:   re(`\.terminated\.reason: Holdfast has \S+, upstream ContainerStatusUnknown$`), story: re(finished + `|RestartAllContainers`),
		implies: re(`^status\.(phase|conditions\[\w+\]\.reason|\w+Statuses)`),
	},
	{
		reason: "upstream can drop these fields when the containers or the sandbox of a finished pod are gone",
		line:   re(`^status\.(podIP|\w+Statuses\[\w+\]\.(volumeMounts|user)).*, upstream <nil>$`), story: re(finished),
	},
	{
		reason: "upstream can remove the log of a deleted pod before it reads a termination message from it again",
		line:   re(`(?s)\.terminated\.message: .*, upstream Error on reading termination message from logs: .*no such file`), story: re(`step: delete`),
	},
	{
		reason:  "upstream can collect a stopped container while its successor starts, and then reports the run before it",
		line:    re(`^status\.containerStatuses\[main\]\.lastState\.terminated\.exitCode: Holdfast has (0|143), upstream 1$`),
		story:   re(`(?s)step: exit main with 1.*step: kill the sandbox`),
		implies: re(`^status\.containerStatuses\[main\]\.lastState\.terminated\.(reason|message)`),
	},
	{
		reason: "upstream forgets the last run of an init container with its sandbox",
		line:   re(`^status\.initContainerStatuses\[\w+\]\.(restartCount: Holdfast has [1-9]|lastState)`), story: re(`step: kill the sandbox`),
	},
	{
		reason: "shortly after its own start, upstream first probes at any time within a period, and can kill a program that is still starting",
		line:   re(`^status\.containerStatuses\[main\]\.restartCount: Holdfast has 0,`), story: re(`sleep 3; : >/tmp/warm; exec workload`),
		implies: re(`^journal|\.lastState\.`),
	},

	// Harmless.
	{
		reason: "Holdfast quotes the API's error for a missing object",
		line:   re(`\.waiting\.message: Holdfast has (secret|configmap)s "\S+" not found, upstream (secret|configmap) "\S+" not found$`),
	},
	{reason: "an ephemeral container has started too", line: re(`^status\.ephemeralContainerStatuses\[\w+\]\.started.*upstream <nil>$`)},
	{reason: "only the token's file has the pod's user, and not its symlink", line: re(`\.file\[[^*]*/token\]\.owner: Holdfast has 0:\d+, upstream [1-9]`)},
	{reason: "every condition has its generation", line: re(`^status\.conditions\[AllContainersRestarting\]\.observedGeneration.*upstream <nil>$`)},
}
