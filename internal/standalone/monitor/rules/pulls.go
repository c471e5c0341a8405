package rules

import (
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/pullerror"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// ownImageHint is added to the remedy on a standalone node, where any failed pull may be that of an
// image that is in no registry.
const ownImageHint = `; an image of your own needs "holdfast image load FILE", and the name that "holdfast image ls" shows`

// pullFailure returns the cause of a failed pull, and its remedy. The CRI has only the runtime's
// text, in which each layer repeats the image's name and the cause comes last.
func pullFailure(w *v1.ContainerStateWaiting) (cause string, hint shellword.Remedy) {
	const (
		reach = "check that the registry runs and that this host reaches it"
		login = "check the image's name; a private image needs imagePullSecrets"
	)
	switch w.Reason {
	case reason.ErrImageNeverPull:
		return "imagePullPolicy is Never", "check the image's name, or change imagePullPolicy"
	case reason.InvalidImageName:
		return "invalid name", "correct the image's name, which must be in lower case"
	}

	if mirror := pullerror.AnonymousMirror(w.Message); mirror != "" {
		return "the mirror " + mirror + " has no credentials", pullerror.AnonymousMirrorHint
	}
	if origins := pullerror.DeniedCredentials(w.Message); len(origins) > 0 {
		return "access denied to the credentials from " + strings.Join(origins, " and "), "check the image's name, and renew those credentials if they have expired"
	}

	message := strings.ToLower(w.Message)
	for _, known := range []struct {
		text, cause string
		hint        shellword.Remedy
	}{
		{"no such host", "the registry's name does not resolve", "check the image's name and the host's DNS"},
		{"dial tcp: lookup", "DNS does not respond", "check the host's DNS and network"},
		{"connection refused", "connection refused", reach},
		{"network is unreachable", "the network is unreachable", reach},
		{"no route to host", "no route to the registry", reach},
		{"i/o timeout", "the registry does not respond", reach},
		{"x509: ", "the registry's certificate is not trusted", "check the host's clock, and configure the registry's CA"},
		{"http response to https client", "the registry has no TLS", "configure the registry as an HTTP endpoint"},
		{"too many requests", "the registry limits the rate of pulls", "wait, or use imagePullSecrets or a mirror"},
		{"access denied", "access denied", login},
		{" unauthorized", "access denied", login},
		{"403 forbidden", "access denied", login},
		{"no basic auth credentials", "access denied", login},
		{"no match for platform", "no variant for this CPU architecture", "use an image that is built for this host"},
		{"no space left on device", "the disk is full", "free disk space"},
		{": not found", "the registry has no such name or tag", "check the image's name and tag"},
	} {
		if strings.Contains(message, known.text) {
			return known.cause, known.hint
		}
	}
	return afterLast(w.Message, `": `, "desc = ", reason.ErrImagePull+": "), "check the image's name and the registry"
}
