package nodeclient

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

func TestReturnToThePreferredAddress(t *testing.T) {
	var (
		log    strings.Builder
		dialed []string
		down   bool
	)
	f := newFixture(t, Config{})
	f.SetCertificate(f.ca.Issue("edge-1"))
	f.target.Addresses = []corev1.NodeAddress{{Type: corev1.NodeExternalIP, Address: "192.0.2.2"}, {Type: corev1.NodeInternalIP, Address: "192.0.2.1"}}
	f.client.cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
	dial := f.client.dial
	f.client.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		host, port, _ := net.SplitHostPort(address)
		if dialed = append(dialed, host); down && host == "192.0.2.1" {
			return nil, &net.OpError{Op: "dial", Err: syscall.ENETUNREACH}
		}
		return dial(ctx, network, net.JoinHostPort("127.0.0.1", port))
	}
	f.usage()
	k := f.client.kubelets["edge-1"]
	scrape := func(due time.Duration, wantDialed, wantHost string, wantLines int) {
		t.Helper()
		dialed, k.returnDue = nil, time.Now().Add(due)
		url := f.usage().URL
		switch got := strings.Join(dialed, " "); {
		case got != wantDialed:
			t.Errorf("dialed: got %q, want %q", got, wantDialed)
		case !strings.Contains(url, wantHost):
			t.Errorf("scraped %s, want the host %s", url, wantHost)
		case strings.Count(log.String(), "at another address") != wantLines:
			t.Errorf("want %d lines about another address; log:\n%s", wantLines, &log)
		}
	}
	down = true
	k.disconnect()
	scrape(time.Hour, "192.0.2.1 192.0.2.2", "192.0.2.2", 1)
	scrape(0, "192.0.2.1", "192.0.2.2", 1)
	down = false
	scrape(time.Hour, "", "192.0.2.2", 1)
	scrape(0, "192.0.2.1", "192.0.2.1", 2)
	scrape(0, "", "192.0.2.1", 2)
}
