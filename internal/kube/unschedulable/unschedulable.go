// Package unschedulable has the reasons why a pod is not bound. Only a message carries them across the API, in the
// pod's condition PodScheduled, so this package both writes that message and reads it back.
//
// The messages are those of upstream's scheduler, which users search for, so [Parse] also reads a cluster's. It
// matches whole reasons, and no name of an object can pass for a reason.
package unschedulable

import (
	"fmt"
	"slices"
	"strings"
)

// A Cause is a kind of reason. Its value is the format of the reason, in which %s and %q stand for a name, and %v
// for any text up to the end.
type Cause string

// The causes that concern the node.
const (
	Selector      Cause = "node(s) didn't match Pod's node affinity/selector"
	NodeName      Cause = "node(s) didn't match the requested node name"
	Cordoned      Cause = "node(s) were unschedulable"
	Taint         Cause = "node(s) had untolerated taint(s) {%s: %v}"
	Ports         Cause = "node(s) didn't have free ports for the requested pod ports"
	PortHeld      Cause = Ports + " (%v)"
	TooManyPods   Cause = "Too many pods"
	Insufficient  Cause = "Insufficient %s"
	Affinity      Cause = "node(s) didn't match pod affinity rules"
	AntiAffinity  Cause = "node(s) didn't match pod anti-affinity rules"
	ExistingAnti  Cause = "node(s) didn't satisfy existing pods anti-affinity rules"
	Spread        Cause = "node(s) didn't match pod topology spread constraints"
	ClaimInUse    Cause = "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod"
	VolumeNode    Cause = "node(s) didn't match PersistentVolume's node affinity"
	NoVolume      Cause = "node(s) didn't find available persistent volumes to bind"
	VolumeMissing Cause = "node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)"
	NoDevices     Cause = "cannot allocate all claims: %v"
)

// The causes that concern a PersistentVolumeClaim.
const (
	ClaimUnbound  Cause = "pod has unbound immediate PersistentVolumeClaims"
	ClaimMissing  Cause = "persistentvolumeclaim %q not found"
	ClaimDeleting Cause = "persistentvolumeclaim %q is being deleted"
	ClaimWaits    Cause = "persistentvolumeclaim %q %v"
)

// The causes that concern a ResourceClaim.
const (
	TemplateMissing       Cause = "resourceclaimtemplate %q not found"
	ResourceClaimCreating Cause = "resourceclaim is not created yet from template %q"
	ResourceClaimMissing  Cause = "resourceclaim %q not found"
	ResourceClaimDeleting Cause = "resourceclaim %q is being deleted"
	ResourceClaimForeign  Cause = "resourceclaim %q was not created for this pod"
	DeviceClassMissing    Cause = "resourceclaim %q: device class %s does not exist"
	DevicesFailed         Cause = "resourceclaim %q: %v"
)

// The backoffs. Each is a whole message.
const (
	AfterEviction  Cause = "back-off: the previous pod was evicted, so the next one waits until %v"
	AfterRejection Cause = "back-off: the node rejected the previous pod of %s %s; its events give the reason"
)

// In both lists, a cause precedes those that also match its reasons.

func nodeCauses() []Cause {
	return []Cause{
		Selector, NodeName, Cordoned, Taint, PortHeld, Ports, TooManyPods, Insufficient, Affinity, AntiAffinity, ExistingAnti, Spread,
		ClaimInUse, VolumeNode, NoVolume, VolumeMissing, NoDevices,
	}
}

func podCauses() []Cause {
	return []Cause{
		ClaimUnbound, ClaimMissing, ClaimDeleting, ClaimWaits, TemplateMissing, ResourceClaimCreating, ResourceClaimMissing,
		ResourceClaimDeleting, ResourceClaimForeign, DeviceClassMissing, DevicesFailed, AfterEviction, AfterRejection,
	}
}

// upstreamFormats returns what a cluster's scheduler may write in place of the format of a cause.
func (c Cause) upstreamFormats() []string {
	return map[Cause][]string{
		Taint:              {"node(s) had untolerated taint {%s: %v}"},
		NoDevices:          {"cannot allocate all claims"},
		DeviceClassMissing: {"request %s: device class %s does not exist"},
	}[c]
}

// A Reason is why a pod is not bound. The zero Reason is none.
type Reason struct {
	Cause Cause
	// Subject is the first name in the reason, such as that of a resource or of a claim, or "".
	Subject string

	text string
}

// New returns a reason. args are those of the cause's format.
func New(cause Cause, args ...any) Reason {
	text := fmt.Sprintf(string(cause), args...)
	subject, _ := match(text, string(cause))
	return Reason{cause, subject, text}
}

// String returns the text of a reason from [New].
func (r Reason) String() string { return r.text }

// Reasons are all reasons why a pod is not bound.
type Reasons []Reason

// Has reports whether a reason has one of the causes.
func (rs Reasons) Has(causes ...Cause) bool {
	return slices.ContainsFunc(rs, func(r Reason) bool { return slices.Contains(causes, r.Cause) })
}

// String returns the reasons as a list.
func (rs Reasons) String() string { return rs.join("") }

// Message returns the scheduler's message, which prefixes a reason with the number of nodes that it concerns.
func Message(reasons ...Reason) string {
	return "0/1 nodes are available: " + Reasons(reasons).join("1 ") + "."
}

func (rs Reasons) join(nodes string) string {
	var parts []string
	seen := map[string]bool{}
	for _, r := range rs {
		text := r.text
		if slices.Contains(nodeCauses(), r.Cause) {
			text = nodes + text
		}
		if !seen[text] {
			seen[text] = true
			parts = append(parts, text)
		}
	}
	return strings.Join(parts, ", ")
}

// Parse returns the causes and the subjects of the reasons in a message. It skips what it does not know.
func Parse(message string) Reasons {
	var reasons Reasons
	for i := range message {
		if before := message[:i]; i == 0 || strings.HasSuffix(before, ": ") || strings.HasSuffix(before, ", ") {
			if r, found := reasonAt(strings.TrimLeft(message[i:], "0123456789 ")); found {
				reasons = append(reasons, r)
			}
		}
	}
	return reasons
}

// reasonAt returns the reason with which text begins.
func reasonAt(text string) (_ Reason, found bool) {
	for _, cause := range slices.Concat(nodeCauses(), podCauses()) {
		for _, format := range append(cause.upstreamFormats(), string(cause)) {
			if subject, ok := match(text, format); ok {
				return Reason{Cause: cause, Subject: subject}, true
			}
		}
	}
	return Reason{}, false
}

// match reports whether text begins with something of a format, and returns the first name in that.
func match(text, format string) (subject string, ok bool) {
	for {
		literal, rest, hasVerb := strings.Cut(format, "%")
		if text, ok = strings.CutPrefix(text, literal); !ok || !hasVerb || rest[0] == 'v' {
			return subject, ok
		}
		end := strings.IndexAny(text+" ", " :,;")
		if subject == "" {
			subject = strings.Trim(text[:end], `".`)
		}
		text, format = text[end:], rest[1:]
	}
}
