package reason

import (
	"fmt"
	"strings"
)

// This file writes and classifies the messages that say more than their reason does. Only their text crosses the
// API. Those that upstream has too are in its words, so a cluster's are classified alike.

// ProbeFailed returns the message of an [Unhealthy] event. probe is Liveness, Readiness or Startup.
func ProbeFailed(probe, output string) string { return probe + " probe failed: " + output }

// ProbeErrored is [ProbeFailed] for a probe that could not run.
func ProbeErrored(probe string, err error) string {
	return fmt.Sprintf("%s probe errored and resulted in unknown state: %s", probe, err)
}

// LivenessProbe is a result of [ProbeIn].
const LivenessProbe = "liveness"

// ProbeIn returns the kind of the probe in the message of an [Unhealthy] event, in lower case.
func ProbeIn(message string) string {
	probe, _, _ := strings.Cut(message, " ")
	return strings.ToLower(probe)
}

const emptyDirUsage = "Usage of EmptyDir volume "

// EmptyDirExceeded returns the message of a pod that is [Evicted] for the size of a volume.
func EmptyDirExceeded(volume string, limit fmt.Stringer) string {
	return fmt.Sprintf("%s%q exceeds the limit %q. ", emptyDirUsage, volume, limit)
}

// IsEmptyDirExceeded reports whether a message is from [EmptyDirExceeded].
func IsEmptyDirExceeded(message string) bool { return strings.HasPrefix(message, emptyDirUsage) }

const nonRoot = "container has runAsNonRoot and "

// MayRunAsRoot returns the message of a [CreateContainerConfigError] about the user of an image.
func MayRunAsRoot(why string) string { return nonRoot + why }

// IsMayRunAsRoot reports whether a message has one from [MayRunAsRoot].
func IsMayRunAsRoot(message string) bool { return strings.Contains(message, nonRoot) }

const awaitsHostPath = "waiting for the hostPath of volume "

// AwaitsHostPath returns the cause of a [CreateContainerConfigError] about a disk or a device that has gone.
func AwaitsHostPath(volume string, err error) error {
	return fmt.Errorf("%s%q: %w", awaitsHostPath, volume, err)
}

// IsAwaitingHostPath reports whether a message is from [AwaitsHostPath].
func IsAwaitingHostPath(message string) bool { return strings.HasPrefix(message, awaitsHostPath) }

// NotFound ends the message of a [FailedMount] event about a missing object or key.
const NotFound = "not found"

// KeptContent ends the message of a [FailedMount] event about a mounted volume that cannot be updated.
const KeptContent = "; the volume keeps its content"

const hostPathUnusable, hostPathMismatch = "hostPath type ", " is not of type "

// HostPathUnusable returns the cause of a [FailedMount] event about a path that cannot be examined.
func HostPathUnusable(wantType string, err error) error {
	return fmt.Errorf("%s%s: %w", hostPathUnusable, wantType, err)
}

// HostPathMismatch returns the cause of a [FailedMount] event about a path of another type.
func HostPathMismatch(path, wantType, gotType string) error {
	return fmt.Errorf("hostPath %s%s%s: it is a %s", path, hostPathMismatch, wantType, gotType)
}

// MountAwaitsOwner reports whether the message of a [FailedMount] event says that the pod waits for something
// that is missing or unsuitable, so that retries alone do not help.
func MountAwaitsOwner(message string) bool {
	if strings.HasSuffix(message, KeptContent) {
		return false
	}
	return strings.Contains(message, " "+NotFound) || strings.Contains(message, hostPathUnusable) || strings.Contains(message, hostPathMismatch)
}
