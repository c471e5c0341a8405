package manifest

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// capabilityNames are the capabilities of Linux 5.9 and later, and the name for all of them.
const capabilityNames = `ALL AUDIT_CONTROL AUDIT_READ AUDIT_WRITE BLOCK_SUSPEND BPF CHECKPOINT_RESTORE CHOWN DAC_OVERRIDE
	DAC_READ_SEARCH FOWNER FSETID IPC_LOCK IPC_OWNER KILL LEASE LINUX_IMMUTABLE MAC_ADMIN MAC_OVERRIDE MKNOD NET_ADMIN
	NET_BIND_SERVICE NET_BROADCAST NET_RAW PERFMON SETFCAP SETGID SETPCAP SETUID SYSLOG SYS_ADMIN SYS_BOOT SYS_CHROOT
	SYS_MODULE SYS_NICE SYS_PACCT SYS_PTRACE SYS_RAWIO SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG WAKE_ALARM`

// CheckCapabilities returns a warning for each capability of a Pod or pod template that the API
// accepts and the container runtime ignores: a misspelled one, or one with the prefix CAP_.
func CheckCapabilities(d Document) []health.Problem {
	pod, prefix := d.Pod()
	if pod == nil {
		return nil
	}
	return slices.Concat(
		checkCapabilities(d, prefix+"spec.initContainers", pod.Spec.InitContainers),
		checkCapabilities(d, prefix+"spec.containers", pod.Spec.Containers),
	)
}

func checkCapabilities(d Document, path string, containers []corev1.Container) []health.Problem {
	var warnings []health.Problem
	check := func(field string, capabilities []corev1.Capability) {
		for i, c := range capabilities {
			if hint := capabilityHint(string(c)); hint != "" {
				message := fmt.Sprintf("%q has no effect: the container runtime knows no such capability", c)
				warnings = append(warnings, d.Warning(health.IneffectiveField, index(field, i), message, hint))
			}
		}
	}
	for i, c := range containers {
		if c.SecurityContext != nil && c.SecurityContext.Capabilities != nil {
			field := index(path, i) + ".securityContext.capabilities"
			check(field+".add", c.SecurityContext.Capabilities.Add)
			check(field+".drop", c.SecurityContext.Capabilities.Drop)
		}
	}
	return warnings
}

// capabilityHint returns the remedy for an unknown capability, or "" for a known one.
func capabilityHint(name string) shellword.Remedy {
	known := strings.Fields(capabilityNames)
	name, prefixed := strings.CutPrefix(strings.ToUpper(name), "CAP_")
	switch nearest := Nearest(name, known); {
	case slices.Contains(known, name) && !prefixed:
		return ""
	case slices.Contains(known, name):
		return shellword.Remedyf("write %s, without the prefix CAP_", name)
	case nearest != "":
		return shellword.Remedyf("did you mean %q?", nearest)
	default:
		return "capabilities(7) lists them; write the name without the prefix CAP_"
	}
}
