//go:build full

package e2e

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// applyService creates or updates a Service and returns its cluster IP.
func (n *node) applyService(name, spec string) string {
	n.t.Helper()
	n.kubectlIn(fmt.Sprintf("apiVersion: v1\nkind: Service\nmetadata: {name: %s}\nspec: {%s}\n", name, spec), "apply", "-f", "-")
	return n.getService(name).Spec.ClusterIP
}

func (n *node) getService(name string) *v1.Service {
	n.t.Helper()
	api, err := n.coreAPI()
	if err != nil {
		n.t.Fatal(err)
	}
	service, err := api.Services(metav1.NamespaceDefault).Get(n.t.Context(), name, metav1.GetOptions{})
	if err != nil {
		n.t.Fatal(err)
	}
	return service
}

// hasIngress returns a check of the addresses in a LoadBalancer's status, separated by spaces.
func (n *node) hasIngress(service, want string) func() error {
	return func() error {
		var addresses []string
		for _, ingress := range n.getService(service).Status.LoadBalancer.Ingress {
			addresses = append(addresses, ingress.IP)
		}
		if got := strings.Join(addresses, " "); got != want {
			return fmt.Errorf("the status of %s has %q, want %q", service, got, want)
		}
		return nil
	}
}

// awaitServer waits until a pod of an application responds on a port of the node's host.
func (n *node) awaitServer(app string, port int) {
	n.t.Helper()
	n.eventually(fmt.Sprintf("%s serves port %d", app, port), func() error {
		out, _ := n.shell(fmt.Sprintf("curl -sS -m 5 --noproxy '*' 127.0.0.1:%d", port))
		return containsAll(out, "hello from "+app)
	})
}

// request sends one request with an optional token, and returns the status and body.
func request(t *testing.T, url, token string) (int, string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	client := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true}, // the response is under test, not the certificate
	}}
	resp, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(body)
}

// withoutFailure calls request continuously while action runs, and fails the test
// if any call does.
func withoutFailure(t *testing.T, request func() error, action func()) {
	t.Helper()
	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for count := 1; ; count++ {
			if err := request(); err != nil {
				t.Errorf("request %d: %v", count, err)
				return
			}
			select {
			case <-done:
				t.Logf("%d requests succeeded", count)
				return
			case <-time.After(2 * time.Millisecond):
			}
		}
	})
	defer wg.Wait()
	defer close(done)
	action()
}
