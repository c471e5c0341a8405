//go:build full

package e2e

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/client-go/tools/clientcmd"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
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

// TestRestoreKeepsRevocations restores a backup that is older than the revocation of an account.
func TestRestoreKeepsRevocations(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	dir := t.TempDir()
	grant := func(user, file string) {
		n.holdfast("kubeconfig", "--user", user, "--file", filepath.Join(dir, file))
	}
	read := func(file string) error {
		server := n.kubectl("config", "view", "-o", "jsonpath={.clusters[0].cluster.server}") // Each start chooses a port.
		_, err := n.tryKubectl("", "--kubeconfig", filepath.Join(dir, file), "--server", server, "get", "pods")
		return err
	}
	grant("anna", "anna")
	grant("ben", "ben")
	backup := filepath.Join(dir, "backup")
	n.holdfast("backup", backup)
	n.holdfast("kubeconfig", "--revoke", "anna")

	n.holdfast("down")
	if out := n.holdfast("restore", backup); !strings.Contains(out, "access to the restored node: ben.") {
		t.Errorf("the restore does not name ben alone:\n%s", out)
	}
	n.up()
	testkit.Must(t, read("ben"))
	if read("anna") == nil {
		t.Error("the revoked token is valid again")
	}
	testkit.Until(t, "the account and its binding are deleted", func() bool {
		return !strings.Contains(n.holdfast("kubeconfig", "--list"), "anna")
	})

	grant("anna", "returned")
	testkit.Eventually(t, "a new account of that name works", func() error { return read("returned") })
}
