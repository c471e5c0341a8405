package wsbridge

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"

	"github.com/gorilla/websocket"
	protocol "k8s.io/apimachinery/pkg/util/portforward"
	"k8s.io/apimachinery/pkg/util/proxy"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/streaming/pkg/httpstream"
	"k8s.io/streaming/pkg/httpstream/spdy"
)

// maxErrorBodyBytes limits how much of the runtime's error response is forwarded.
const maxErrorBodyBytes = 4 << 10

// Tunnel carries the runtime's SPDY session unmodified over the WebSocket that r requests, and
// returns when either side closes. It always responds to the client; the error is for logging.
func Tunnel(w http.ResponseWriter, r *http.Request, session Session) error {
	runtime, err := proxy.DialURL(r.Context(), session.URL, session.Transport())
	if err != nil {
		return reject(w, http.StatusInternalServerError, fmt.Errorf("dial the runtime: %w", err))
	}
	defer runtime.Close()
	stop := context.AfterFunc(r.Context(), func() { _ = runtime.Close() })
	defer stop()

	if err := upgradeRequest(r, session.URL).Write(runtime); err != nil {
		return reject(w, http.StatusInternalServerError, fmt.Errorf("send the upgrade request to the runtime: %w", err))
	}
	fromRuntime := bufio.NewReader(runtime)
	response, err := http.ReadResponse(fromRuntime, nil) //nolint:bodyclose // the connection is closed
	if err != nil {
		return reject(w, http.StatusInternalServerError, fmt.Errorf("read the runtime's response: %w", err))
	}
	if response.StatusCode != http.StatusSwitchingProtocols {
		body, _ := io.ReadAll(io.LimitReader(response.Body, maxErrorBodyBytes)) // the status is enough
		return reject(w, max(response.StatusCode, http.StatusBadRequest), fmt.Errorf("the runtime responded %s: %s", response.Status, body))
	}

	upgrader := websocket.Upgrader{
		Subprotocols: []string{protocol.WebsocketsSPDYTunnelingPrefix + response.Header.Get(httpstream.HeaderProtocolVersion)},
		CheckOrigin:  func(*http.Request) bool { return true }, // the API server forwards its clients' Origin
	}
	socket, err := upgrader.Upgrade(w, r, nil)
	if err != nil {
		return fmt.Errorf("accept the WebSocket: %w", err)
	}
	splice(portforward.NewTunnelingConnection("kubelet", socket), runtime, fromRuntime)
	return nil
}

// upgradeRequest offers the runtime the protocols that the client wants tunneled.
func upgradeRequest(r *http.Request, session *url.URL) *http.Request {
	header := http.Header{httpstream.HeaderConnection: {httpstream.HeaderUpgrade}, httpstream.HeaderUpgrade: {spdy.HeaderSpdy31}}
	for _, offered := range websocket.Subprotocols(r) {
		if inner, ok := strings.CutPrefix(offered, protocol.WebsocketsSPDYTunnelingPrefix); ok {
			header.Add(httpstream.HeaderProtocolVersion, inner)
		}
	}
	return &http.Request{Method: http.MethodPost, URL: session, Header: header}
}

// splice copies in both directions until one ends, then closes both connections. Errors are left
// for SPDY to detect.
func splice(client, runtime net.Conn, fromRuntime io.Reader) {
	var copies sync.WaitGroup
	pump := func(to io.Writer, from io.Reader) {
		_, _ = io.Copy(to, from)
		_ = client.Close()
		_ = runtime.Close()
	}
	copies.Go(func() { pump(runtime, client) })
	pump(client, fromRuntime)
	copies.Wait()
}

func reject(w http.ResponseWriter, code int, err error) error {
	http.Error(w, err.Error(), code)
	return err
}
