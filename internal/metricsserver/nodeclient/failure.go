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

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1/scrapestatus"
)

// maxMessageRunes bounds what a kubelet can put into logs, events and terminals.
const maxMessageRunes = 400

var remedies = map[scrapestatus.Reason]string{
	scrapestatus.NoAddress:          "add a type of the node's status.addresses to --kubelet-preferred-address-types",
	scrapestatus.NameUnresolved:     "add InternalIP to --kubelet-preferred-address-types, or the name to DNS",
	scrapestatus.ConnectionRefused:  "check that the kubelet runs and listens on this port (--kubelet-port, --kubelet-use-node-status-port)",
	scrapestatus.Unreachable:        "check routes, firewalls and network policies between this pod and the node",
	scrapestatus.Timeout:            "check that no firewall drops the port and that the node is not overloaded, or raise --kubelet-request-timeout",
	scrapestatus.HandshakeFailed:    "check that this is the kubelet's HTTPS port and that its serving certificate was approved (kubectl get csr)",
	scrapestatus.UnknownCA:          "have the cluster sign it (serverTLSBootstrap: true in the kubelet's configuration), give its CA with --kubelet-certificate-authority, or trust it on first use with --kubelet-pin-dir",
	scrapestatus.NameMismatch:       "reissue it for the node's name or address (serverTLSBootstrap: true), dial a name that it has (--kubelet-preferred-address-types), or trust it on first use with --kubelet-pin-dir",
	scrapestatus.CertificateInvalid: "renew the kubelet's serving certificate, and check the clocks of both machines",
	scrapestatus.PinMismatch:        "if the key was replaced on purpose, remove that file or register the node anew",
	scrapestatus.PinUnavailable:     "make --kubelet-pin-dir writable, and remove the file if it is damaged",
	scrapestatus.Unauthorized:       "set authentication.webhook.enabled in the kubelet's configuration, or give --kubelet-client-certificate",
	scrapestatus.NotFound:           "check that this port is a kubelet's, and the node's annotation metrics.k8s.io/resource-metrics-path",
	scrapestatus.Redirected:         "redirects are never followed: put the final path in the node's annotation metrics.k8s.io/resource-metrics-path",
	scrapestatus.KubeletError:       "see the kubelet's log",
	scrapestatus.BodyTooLarge:       "check that this port is a kubelet's, or raise --kubelet-max-response-bytes",
	scrapestatus.EmptyBody:          "see the kubelet's log: it may be getting no statistics from the container runtime",
	scrapestatus.BrokenBody:         "look at the answer with kubectl get --raw /api/v1/nodes/NODE/proxy/metrics/resource",
}

func failure(reason scrapestatus.Reason, format string, args ...any) *scrapestatus.Failure {
	message := strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, fmt.Sprintf("%.*s", maxMessageRunes, fmt.Sprintf(format, args...)))
	return &scrapestatus.Failure{Reason: reason, Message: message, Remedy: remedies[reason]}
}

// fixedLimit is the failure of an answer that exceeds a limit which no flag raises.
func fixedLimit(format string, args ...any) *scrapestatus.Failure {
	f := failure(scrapestatus.BodyTooLarge, format, args...)
	f.Remedy = "check that this port is a kubelet's"
	return f
}

// reasonOf returns the reason of the Failure in err, or "".
func reasonOf(err error) scrapestatus.Reason {
	if f, ok := errors.AsType[*scrapestatus.Failure](err); ok {
		return f.Reason
	}
	return ""
}

// explain turns an error at an address or URL into a Failure.
func explain(where string, err error) *scrapestatus.Failure {
	if f, ok := errors.AsType[*scrapestatus.Failure](err); ok {
		located := failure(f.Reason, "%s: %s", where, f.Message)
		located.Remedy = f.Remedy
		return located
	}
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		return failure(scrapestatus.NameUnresolved, "%s: %s", where, dns.Err)
	}
	switch op, isNetwork := errors.AsType[*net.OpError](err); {
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return failure(scrapestatus.Timeout, "%s: no complete answer in time", where)
	case errors.Is(err, syscall.ECONNREFUSED):
		return failure(scrapestatus.ConnectionRefused, "%s: connection refused", where)
	case isNetwork && op.Op == "remote error": // TLS 1.3 refuses a client's certificate after the handshake
		return failure(scrapestatus.Unauthorized, "%s: %v", where, op)
	case isNetwork, errors.Is(err, errNoAnswer):
		return failure(scrapestatus.Unreachable, "%s: %v", where, err)
	default:
		return failure(scrapestatus.BrokenBody, "%s: %v", where, err)
	}
}

// progress ranks the reasons for a failed connection by how far it got.
func progress(reason scrapestatus.Reason) int {
	switch reason {
	case scrapestatus.NameUnresolved:
		return 0
	case scrapestatus.Unreachable, scrapestatus.Timeout:
		return 1
	case scrapestatus.ConnectionRefused:
		return 2
	default:
		return 3
	}
}

func statusFailure(code int, path string, said []byte) *scrapestatus.Failure {
	message := fmt.Sprintf("%d %s", code, http.StatusText(code))
	if said = bytes.TrimSpace(said); len(said) > 0 && string(said) != http.StatusText(code) {
		message += ": " + string(said)
	}
	switch {
	case code == http.StatusUnauthorized:
		return failure(scrapestatus.Unauthorized, "%s", message)
	case code == http.StatusForbidden:
		f := failure(scrapestatus.Forbidden, "%s", message)
		f.Remedy = forbiddenRemedy(path)
		return f
	case code == http.StatusNotFound:
		return failure(scrapestatus.NotFound, "%s", message)
	case code/100 == 3:
		return failure(scrapestatus.Redirected, "%s", message)
	default:
		return failure(scrapestatus.KubeletError, "%s", message)
	}
}

// forbiddenRemedy names the rule by which a kubelet authorizes a path, unless that is
// nodes/proxy: a node chooses its own path, and receives the token that would gain the right.
func forbiddenRemedy(path string) string {
	if first, _, _ := strings.Cut(path[1:], "/"); first == "metrics" || first == "stats" {
		return fmt.Sprintf(`add the rule {apiGroups: [""], resources: [nodes/%s], verbs: [get]} to the metrics server's ClusterRole`, first)
	}
	return "put a path below /metrics in the node's annotation metrics.k8s.io/resource-metrics-path; do not grant nodes/proxy, which allows running commands in every pod"
}
