package server

import (
	"encoding/base64"
	"net/http"
	"slices"
	"strings"

	"k8s.io/streaming/pkg/httpstream/wsstream"

	"github.com/holdfast-dev/holdfast/internal/kube/delegatedauth"
)

// Browsers cannot set an Authorization header on a WebSocket request, so clients may send their token
// as a subprotocol: bearerProtocol followed by the token in unpadded base64url.
const (
	protocolHeader = "Sec-Websocket-Protocol" // in net/http's canonical form
	bearerProtocol = "base64url.bearer.authorization.k8s.io."
)

// tokenOf returns the bearer token in a request's Authorization header or WebSocket subprotocols,
// or "".
func tokenOf(r *http.Request) string {
	token := strings.TrimSpace(delegatedauth.BearerToken(r.Header))
	if token != "" {
		return token
	}
	if !wsstream.IsWebSocketRequest(r) {
		return ""
	}
	token, _ = splitProtocols(r.Header[protocolHeader])
	return token
}

// splitProtocols separates the token from lists of WebSocket subprotocols. As upstream, it returns
// no token if there are two, if there is no other protocol, or if the token is not printable text.
func splitProtocols(lists []string) (token string, others []string) {
	rejected := false
	for _, list := range lists {
		for protocol := range strings.SplitSeq(list, ",") {
			protocol = strings.TrimSpace(protocol)
			encoded, ok := strings.CutPrefix(protocol, bearerProtocol)
			if !ok {
				if protocol != "" {
					others = append(others, protocol)
				}
				continue
			}
			text, err := base64.RawURLEncoding.DecodeString(encoded)
			printable := !slices.ContainsFunc(text, func(c byte) bool { return c <= ' ' || c > '~' })
			valid := err == nil && len(text) > 0 && printable
			if !valid || token != "" {
				rejected = true
			}
			token = string(text)
		}
	}

	if rejected || len(others) == 0 {
		return "", others
	}
	return token, others
}

// withoutCredentials returns a copy of r without the client's credentials, for forwarding to the
// runtime.
func withoutCredentials(r *http.Request) *http.Request {
	clone := r.Clone(r.Context())
	clone.Header.Del("Authorization")
	clone.Header.Del("Cookie")
	if lists := clone.Header[protocolHeader]; len(lists) > 0 {
		clone.Header.Del(protocolHeader)
		if _, others := splitProtocols(lists); len(others) > 0 {
			clone.Header.Set(protocolHeader, strings.Join(others, ", "))
		}
	}
	return clone
}
