package server

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	"k8s.io/streaming/pkg/httpstream/wsstream"

	"github.com/holdfast-dev/holdfast/internal/kubelet/server/wsbridge"
)

// servePortForward handles /portForward. With SPDY, each stream names its port; with plain
// WebSocket, the request lists the ports.
func (s *Server) servePortForward(w http.ResponseWriter, r *http.Request) {
	tunnel := wsstream.IsWebSocketRequestWithTunnelingProtocol(r)
	var ports []int32
	if wsstream.IsWebSocketRequest(r) && !tunnel {
		var err error
		ports, err = portsOf(r.URL.Query()["port"])
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
	}

	target, ok := s.find(w, r)
	if !ok {
		return
	}
	sandbox := target.status.ReadySandbox()
	if sandbox == nil {
		http.Error(w, fmt.Sprintf("pod %q has no running sandbox", target.pod.Name), http.StatusNotFound)
		return
	}

	url, err := s.cfg.Runtime.PortForward(r.Context(), &runtimeapi.PortForwardRequest{PodSandboxId: sandbox.GetId(), Port: ports})
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}

	var via bridge
	if tunnel {
		via = wsbridge.Tunnel
	}
	s.proxySession(w, r, url, via)
}

// portsOf parses ports from repeated or comma-separated parameters.
func portsOf(params []string) ([]int32, error) {
	var ports []int32
	for _, param := range params {
		for text := range strings.SplitSeq(param, ",") {
			port, err := strconv.ParseUint(text, 10, 16)
			if err != nil || port == 0 {
				return nil, fmt.Errorf("%q is not a valid port", text)
			}
			ports = append(ports, int32(port))
		}
	}
	if len(ports) == 0 {
		return nil, fmt.Errorf("query parameter %q is required", "port")
	}
	return ports, nil
}
