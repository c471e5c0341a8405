package nodeclient

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"syscall"
	"unicode"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// maxMessageRunes bounds what a kubelet can put into logs, events and terminals.
const maxMessageRunes = 400

var remedies = map[v1alpha1.Reason]shellword.Remedy{
	v1alpha1.NoAddress:           "add a type of the node's status.addresses to --kubelet-preferred-address-types",
	v1alpha1.NameUnresolved:      "add InternalIP to --kubelet-preferred-address-types, or the name to DNS",
	v1alpha1.ConnectionRefused:   "check that the kubelet runs and listens on this port (--kubelet-port, --kubelet-use-node-status-port)",
	v1alpha1.Unreachable:         "check routes, firewalls and network policies between this pod and the node",
	v1alpha1.Timeout:             "check that no firewall drops the port and that the node is not overloaded, or raise --kubelet-request-timeout",
	v1alpha1.HandshakeFailed:     "check that this is the kubelet's HTTPS port and that its serving certificate was approved (kubectl get csr)",
	v1alpha1.UnknownCA:           "have the cluster sign it (serverTLSBootstrap: true in the kubelet's configuration), give its CA with --kubelet-certificate-authority, or trust it on first use with --kubelet-pin-dir (in the Helm chart, the value kubeletPinClaim)",
	v1alpha1.NameMismatch:        "reissue it for the node's name or address (serverTLSBootstrap: true), dial a name that it has (--kubelet-preferred-address-types), or trust it on first use with --kubelet-pin-dir (in the Helm chart, the value kubeletPinClaim)",
	v1alpha1.CertificateInvalid:  "renew the kubelet's serving certificate, and check the clocks of both hosts",
	v1alpha1.PinMismatch:         "if the key was replaced on purpose, remove that file or register the node again",
	v1alpha1.PinUnavailable:      "make --kubelet-pin-dir writable, and remove the file if it is damaged",
	v1alpha1.Unauthorized:        "if the cluster's service account key has changed, delete the metrics server's pod, so that it gets a new token; otherwise set authentication.webhook.enabled in the kubelet's configuration, or give --kubelet-client-certificate",
	v1alpha1.CertificateRejected: "check that --kubelet-client-certificate has not expired, and that its CA is the kubelet's authentication.x509.clientCAFile",
	v1alpha1.NotFound:            "check that this port is a kubelet's, and the node's annotation metrics.k8s.io/resource-metrics-path",
	v1alpha1.Redirected:          "redirects are never followed: put the final path in the node's annotation metrics.k8s.io/resource-metrics-path",
	v1alpha1.KubeletError:        "see the kubelet's log",
	v1alpha1.BodyTooLarge:        "check that this port is a kubelet's, or raise --kubelet-max-response-bytes",
	v1alpha1.EmptyBody:           "see the kubelet's log: it may be getting no statistics from the container runtime",
	v1alpha1.BrokenBody:          "inspect the response with kubectl get --raw /api/v1/nodes/NODE/proxy/metrics/resource",
}

// failure returns a Failure with the usual remedy for its reason. The message may quote a kubelet, so it is
// shortened and its unprintable characters are replaced.
func failure(reason v1alpha1.Reason, format string, args ...any) *v1alpha1.Failure {
	message := fmt.Sprintf(format, args...)
	message = fmt.Sprintf("%.*s", maxMessageRunes, message)
	message = strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, message)
	return &v1alpha1.Failure{Reason: reason, Message: message, Remedy: remedies[reason]}
}

// fixedLimit returns the failure for a response that exceeds a limit that no flag can raise.
func fixedLimit(format string, args ...any) *v1alpha1.Failure {
	f := failure(v1alpha1.BodyTooLarge, format, args...)
	f.Remedy = "check that this port is a kubelet's"
	return f
}

// reasonOf returns the reason of the Failure in err, or "".
func reasonOf(err error) v1alpha1.Reason {
	if f, ok := errors.AsType[*v1alpha1.Failure](err); ok {
		return f.Reason
	}
	return ""
}

// explain converts an error from an address or URL to a Failure.
func explain(where string, err error) *v1alpha1.Failure {
	if f, ok := errors.AsType[*v1alpha1.Failure](err); ok {
		located := failure(f.Reason, "%s: %s", where, f.Message)
		located.Remedy = f.Remedy
		return located
	}
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		return failure(v1alpha1.NameUnresolved, "%s: %s", where, dns.Err)
	}

	switch op, isNetwork := errors.AsType[*net.OpError](err); {
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return failure(v1alpha1.Timeout, "%s: no complete response in time", where)
	case errors.Is(err, syscall.ECONNREFUSED):
		return failure(v1alpha1.ConnectionRefused, "%s: connection refused", where)
	case isNetwork && op.Op == "remote error": // TLS 1.3 rejects a client certificate after the handshake
		return failure(v1alpha1.Unauthorized, "%s: %v", where, op)
	case isNetwork, errors.Is(err, errNoResponse):
		return failure(v1alpha1.Unreachable, "%s: %v", where, err)
	default:
		return failure(v1alpha1.BrokenBody, "%s: %v", where, err)
	}
}

// connectProgress ranks the reasons for a failed connection by how far it got.
func connectProgress(reason v1alpha1.Reason) int {
	switch reason {
	case v1alpha1.NameUnresolved:
		return 0
	case v1alpha1.Unreachable, v1alpha1.Timeout:
		return 1
	case v1alpha1.ConnectionRefused:
		return 2
	default:
		return 3
	}
}

func statusFailure(code int, path string, errorBody []byte) *v1alpha1.Failure {
	message := fmt.Sprintf("%d %s", code, http.StatusText(code))
	errorBody = bytes.TrimSpace(errorBody)
	if len(errorBody) > 0 && string(errorBody) != http.StatusText(code) {
		message += ": " + string(errorBody)
	}
	switch {
	case code == http.StatusUnauthorized:
		return failure(v1alpha1.Unauthorized, "%s", message)
	case code == http.StatusForbidden:
		f := failure(v1alpha1.Forbidden, "%s", message)
		f.Remedy = forbiddenRemedy(path)
		return f
	case code == http.StatusNotFound:
		return failure(v1alpha1.NotFound, "%s", message)
	case code/100 == 3:
		return failure(v1alpha1.Redirected, "%s", message)
	default:
		return failure(v1alpha1.KubeletError, "%s", message)
	}
}

// forbiddenRemedy names the RBAC rule that a path requires. It never recommends nodes/proxy: a node chooses
// its own path and receives the token, so the node would gain that permission.
func forbiddenRemedy(path string) shellword.Remedy {
	if first, _, _ := strings.Cut(path[1:], "/"); first == "metrics" || first == "stats" {
		return shellword.Remedyf(`add the rule {apiGroups: [""], resources: [nodes/%s], verbs: [get]} to the metrics server's ClusterRole`, first)
	}
	return "put a path below /metrics in the node's annotation metrics.k8s.io/resource-metrics-path; do not grant nodes/proxy, which allows running commands in every pod"
}
