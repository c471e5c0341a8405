//go:build full

package e2e

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"k8s.io/client-go/tools/clientcmd"
)

// TestRevocationEndsKubeletSessions follows a log on the kubelet's own port with an account's token.
func TestRevocationEndsKubeletSessions(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.write("web.yaml", demoPod("web", "serve", ""))
	n.running("web-edge-1")
	kubeconfig := filepath.Join(t.TempDir(), "anna")
	n.holdfast("kubeconfig", "--user", "anna", "--role", "cluster-admin", "--file", kubeconfig)
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		t.Fatal(err)
	}

	port := n.kubectl("get", "node", n.name, "-o", "jsonpath={.status.daemonEndpoints.kubeletEndpoint.Port}")
	client := &http.Client{Timeout: waitTimeout, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	follow := func(wantStatus int) io.ReadCloser {
		t.Helper()
		request, err := http.NewRequest(http.MethodGet, fmt.Sprintf("https://127.0.0.1:%s/containerLogs/default/web-edge-1/main?follow=true", port), nil)
		if err != nil {
			t.Fatal(err)
		}
		request.Header.Set("Authorization", "Bearer "+config.BearerToken)
		response, err := client.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		if response.StatusCode != wantStatus {
			t.Fatalf("got %s, want %d", response.Status, wantStatus)
		}
		return response.Body
	}

	log := follow(http.StatusOK)
	defer log.Close()
	n.holdfast("kubeconfig", "--revoke", "anna")
	if _, err := io.Copy(io.Discard, log); os.IsTimeout(err) {
		t.Error("the session outlived its account")
	}
	follow(http.StatusUnauthorized).Close()
}
