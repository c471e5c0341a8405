//go:build full

package differential

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// An acceptedDifference is a way in which a scenario's pod may differ. Make each as narrow as possible.
type acceptedDifference struct {
	reason string
	// line matches "KEY: Holdfast has VALUE, upstream VALUE". A missing value is <nil>.
	line *regexp.Regexp
	// story, if set, must match the scenario's specs and its steps so far, as a failure prints them. The line
	// [finished] may follow them.
	story *regexp.Regexp
	// onlyIf, if set, must hold for Holdfast's facts and for the first group of line.
	onlyIf func(ours facts, group string) bool
	// implies, if set, is a pattern for the other lines that follow from this difference. GROUP stands for the first
	// group of line.
	implies string
}

// finished ends a story once upstream's pod has finished.
const finished = "the pod has finished"

// Patterns for stories.
const (
	anyOutage  = `: (restart the kubelet|reboot the node|switch to the other kubelet)`
	newSandbox = `: (kill the sandbox|reboot the node)`
	// cannotStart matches until the image or the Secret is restored.
	cannotStart = `: (remove the image|delete the Secret)(\n.*: kill the sandbox)?$`
)

// withoutAccepted returns the lines that no accepted difference explains.
func withoutAccepted(lines []string, story string, ours facts) []string {
	rest := slices.Clone(lines)
	for _, d := range accepted {
		if d.story != nil && !d.story.MatchString(story) {
			continue
		}
		for _, line := range lines {
			match := d.line.FindStringSubmatch(line)
			if match == nil {
				continue
			}
			group := append(match, "")[1]
			if d.onlyIf != nil && !d.onlyIf(ours, group) {
				continue
			}
			rest = slices.DeleteFunc(rest, func(other string) bool { return other == line })
			if d.implies != "" {
				rest = slices.DeleteFunc(rest, re(strings.ReplaceAll(d.implies, "GROUP", regexp.QuoteMeta(group))).MatchString)
			}
		}
	}
	return rest
}

var runEnd = re(`(?:exit (\d+)|power cut); `)

// followsJournal reports whether the restart count and the last exit code of an init container are those in the journal.
func followsJournal(ours facts, container string) bool {
	journal, _ := ours["journal["+container+"]"].(string)
	status := "status.initContainerStatuses[" + container + "]."
	codes := []string{"<nil>"}
	for _, end := range runEnd.FindAllStringSubmatch(journal, -1) {
		codes = append(codes, cmp.Or(end[1], "255")) // containerd's code for a container that it has lost
	}
	if ours[status+"state.terminated.exitCode"] != nil && len(codes) > 1 {
		codes = codes[:len(codes)-1] // the newest run is the current state
	}
	return countsJournal(ours, container) && fmt.Sprint(ours[status+"lastState.terminated.exitCode"]) == codes[len(codes)-1]
}

// countsJournal reports whether the restart count of an init container is the one in the journal.
func countsJournal(ours facts, container string) bool {
	journal, _ := ours["journal["+container+"]"].(string)
	return ours["status.initContainerStatuses["+container+"].restartCount"] == float64(strings.Count(journal, "start ")-1)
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
		line:   re(`^status\.resources\.limits\.(cpu|memory): Holdfast has <nil>, upstream ([57]00m|(64|96)Mi|100M)$`), story: re(`name: (aux|side|init|late|setup)`),
	},
	{
		reason: "upstream can remove the containers of a pod that ends or restarts before it has reported their exits",
		line:   re(`^(status\.\w+Statuses\[\w+\])\.state\.terminated\.reason: Holdfast has \S+, upstream ContainerStatusUnknown$`), story: re(finished),
		implies: `^GROUP\.(state\.terminated\.|lastState\.|(containerID|imageID|user|resources|allocatedResources)\S*: .*, upstream (<nil>)?$)`,
	},
	{
		reason: "upstream can count the loss of such a container as a restart",
		line:   re(`^status\.containerStatuses\[(\w+)\]\.restartCount`), story: re(finished),
		onlyIf: func(ours facts, container string) bool {
			journal, _ := ours["journal["+container+"]"].(string)
			return ours["status.containerStatuses["+container+"].restartCount"] == float64(strings.Count(journal, "start ")-1)
		},
	},
	{
		reason: "upstream counts such a container as failed",
		line:   re(`^status\.containerStatuses\[\w+\]\.state\.terminated\.reason: Holdfast has Completed, upstream ContainerStatusUnknown$`), story: re(finished),
		implies: `^status\.(phase: Holdfast has Succeeded, upstream Failed|conditions\[\w+\]\.reason: Holdfast has PodCompleted, upstream (PodFailed|<nil>))$`,
	},
	{
		reason: "when all containers restart, upstream can remove one before it has reported its exit",
		line:   re(`^(status\.\w+Statuses\[\w+\]\.lastState)\.terminated\.reason: Holdfast has \S+, upstream ContainerStatusUnknown$`), story: re(`RestartAllContainers`),
		implies: `^GROUP\.`,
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
		implies: `^status\.containerStatuses\[main\]\.lastState\.terminated\.(reason|message)`,
	},
	{
		reason: "the same for a first run, and upstream then reports none",
		line:   re(`^status\.containerStatuses\[(\w+)\]\.lastState\.terminated\.\w+: .*, upstream <nil>$`), story: re(`step: kill the sandbox`),
		onlyIf: func(ours facts, container string) bool {
			return ours["status.containerStatuses["+container+"].restartCount"] == 1.0
		},
	},
	{
		reason: "upstream can collect the last run of a deleted pod, and then reports the run before it as the last",
		line:   re(`^status\.containerStatuses\[main\]\.state\.terminated\.exitCode: Holdfast has (\d+), upstream 1$`),
		story:  re(`(?s)step: exit main with 1.*step: delete`),
		onlyIf: func(ours facts, code string) bool {
			journal, _ := ours["journal[main]"].(string)
			return strings.HasSuffix(journal, "exit "+code+"; ")
		},
		implies: `^status\.(phase|conditions\[\w+\]\.reason|containerStatuses\[main\]\.(state|lastState)\.terminated\.(exitCode|reason|message)):`,
	},
	{
		reason: "upstream forgets the last run of an init container with its sandbox",
		line:   re(`^status\.initContainerStatuses\[(\w+)\]\.(restartCount|lastState)`), story: re(newSandbox),
		onlyIf: followsJournal,
	},
	{
		reason: "the same for a static pod, whose completed init containers neither kubelet takes from the mirror after an outage",
		line:   re(`^status\.initContainerStatuses\[(\w+)\]\.restartCount`), story: re(`(?s)\nstatic\n.*` + newSandbox + `.*` + anyOutage),
		onlyIf: countsJournal,
	},
	{
		reason: "upstream has no run to describe while an init container cannot start in a new sandbox, and calls it ready",
		line:   re(`^(status\.initContainerStatuses\[\w+\])\.containerID: Holdfast has \S+, upstream <nil>$`), story: re(cannotStart),
		implies: `^GROUP\.((imageID|user)\S*: .*, upstream (<nil>)?$|ready: Holdfast has false)`,
	},
	{
		reason: "upstream can collect the last run of a sidecar that waits for such an init container",
		line:   re(`^(status\.initContainerStatuses\[side\]\.state)\.waiting\.reason: Holdfast has <nil>, upstream PodInitializing$`), story: re(cannotStart),
		implies: `^GROUP\.terminated\..*, upstream <nil>$`,
	},
	{
		reason: "upstream can name the earlier image of a deleted pod whose image has changed",
		line:   re(`^status\.containerStatuses\[main\]\.image: Holdfast has \S+:2, upstream \S+:1$`), story: re(`(?s)step: patch [^\n]*workload:2.*step: delete`),
	},
	{
		reason: "after its own restart, upstream has forgotten the mounts of a static pod, and the runs that the runtime no longer has",
		line:   re(`(?s)^status\.\w+Statuses\[\w+\]\.(volumeMounts|lastState).*, upstream <nil>$`), story: re(`(?s)\nstatic\n.*` + anyOutage),
	},
	{
		reason: "shortly after its own start, upstream first probes at any time within a period, and can kill a program that is still starting",
		line:   re(`^status\.containerStatuses\[main\]\.restartCount: Holdfast has 0,`), story: re(`sleep 3; : >/tmp/warm; exec workload`),
		implies: `^journal|\.lastState\.`,
	},

	// Harmless.
	{
		reason: "Holdfast quotes the API's error for a missing object",
		line:   re(`\.waiting\.message: Holdfast has (secret|configmap)s "\S+" not found, upstream (secret|configmap) "\S+" not found$`),
	},
	{
		reason: "Holdfast names the image of a container also after its removal, when the runtime has only the ID",
		line:   re(`^status\.\w+Statuses\[\w+\]\.image: Holdfast has holdfast\S+, upstream sha256:\*$`), story: re(`: remove the image`),
	},
	{
		reason: "upstream's periodic collection can remove the stopped sandbox of a deleted pod before the pod's last status",
		line:   re(`^status\.conditions\[PodReadyToStartContainers\]\.message: Holdfast has pod sandbox is not ready, upstream no pod sandbox exists$`),
		story:  re(`step: delete`),
	},
	{
		reason: "upstream gives a rejected pod a full status once the pod is deleted",
		line:   re(`^status\.observedGeneration: Holdfast has 1, upstream 2$`), story: re(`(?s)memory: 9Ti.*step: delete`),
		implies: `^status\.\S+: Holdfast has <nil>,`,
	},
	{
		reason: "a new kubelet reports a finished pod once more, before or after the deletion has raised its generation",
		line:   re(`^status\.(conditions\[\w+\]\.)?observedGeneration: Holdfast has \d+, upstream \d+$`), story: re(`(?s)` + anyOutage + `.*step: delete\n` + finished),
	},
	{reason: "an ephemeral container has started too", line: re(`^status\.ephemeralContainerStatuses\[\w+\]\.started.*upstream <nil>$`)},
	{reason: "only the token's file has the pod's user, and not its symlink", line: re(`\.file\[[^*]*/token\]\.owner: Holdfast has 0:\d+, upstream [1-9]`)},
	{reason: "every condition has its generation", line: re(`^status\.conditions\[AllContainersRestarting\]\.observedGeneration.*upstream <nil>$`)},
	{
		reason: "upstream never updates the generation that Holdfast has given that condition",
		line:   re(`^status\.conditions\[AllContainersRestarting\]\.observedGeneration`), story: re(`: switch to the other kubelet`),
	},
	{
		reason: "a pod that a reboot has ended can have the resources from before or after a resize that it never ran with",
		line:   re(`^status\.(containerStatuses\[main\]\.)?(resources|allocatedResources)\.`), story: re(`(?s): reboot the node\n[^\n]* resize\n.*` + finished),
	},
	{
		reason: "after a reboot, a container can start just before or just after a pending resize, and its variables have the resources of that moment",
		line:   re(`^inside\[main\]\.env\.R\d: `), story: re(`: reboot the node\n[^\n]* resize(\n|$)`),
	},
}

// TestAcceptedDifferencesAreNarrow checks what the rows with the widest reach must not hide.
func TestAcceptedDifferencesAreNarrow(t *testing.T) {
	const (
		lost      = "status.containerStatuses[main].state.terminated.reason: Holdfast has Completed, upstream ContainerStatusUnknown"
		lostSide  = "status.initContainerStatuses[side].state.terminated.reason: Holdfast has Completed, upstream ContainerStatusUnknown"
		succeeded = "status.phase: Holdfast has Succeeded, upstream Failed"
		count     = "status.initContainerStatuses[side].restartCount"
	)
	threeRuns := func(restarts float64) facts {
		return facts{
			"journal[side]": "start stay; exit 1; start stay; power cut; start stay; ",
			count:           restarts, "status.initContainerStatuses[side].lastState.terminated.exitCode": 255.0,
		}
	}
	for _, tc := range []struct {
		name, story        string
		ours               facts
		accepted, reported []string
	}{
		{
			name: "lost container", story: finished,
			accepted: []string{lost, succeeded, "status.containerStatuses[main].state.terminated.exitCode: Holdfast has 0, upstream 137"},
			reported: []string{
				"status.containerStatuses[aux].state.terminated.exitCode: Holdfast has 0, upstream 1",
				"status.containerStatuses[main].restartCount: Holdfast has 1, upstream 0",
				"status.phase: Holdfast has Running, upstream Failed",
			},
		},
		{name: "lost sidecar", story: finished, accepted: []string{lostSide}, reported: []string{succeeded}},
		{name: "lost while the pod runs", story: "RestartAllContainers", reported: []string{lost, succeeded}},
		{name: "true count", story: "step: reboot the node", ours: threeRuns(2), accepted: []string{count + ": Holdfast has 2, upstream 1"}},
		{name: "fallen count", story: "step: kill the sandbox", ours: threeRuns(1), reported: []string{count + ": Holdfast has 1, upstream 2"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if got := withoutAccepted(slices.Concat(tc.accepted, tc.reported), tc.story, tc.ours); !slices.Equal(got, tc.reported) {
				t.Errorf("got %q, want %q", got, tc.reported)
			}
		})
	}
}
