package standalone

import (
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/localapi"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

// idleNode returns a node whose API is created but not running.
func idleNode(t *testing.T, cfg nodeconfig.Config) *node {
	t.Helper()
	cfg.Progress = func(string) {}
	n := &node{cfg: cfg, log: slog.New(slog.DiscardHandler), address: netip.MustParseAddr("127.0.0.1")}
	dir := t.TempDir()
	host := "127.0.0.1"
	if _, wildcard := cfg.BindAddresses(); wildcard.IsValid() {
		host = wildcard.String()
	}
	var err error
	n.api, err = localapi.New(localapi.Config{
		DataDir: dir, PKIDir: dir, RunDir: dir, NodeName: "n", Log: n.log,
		Listen: []string{net.JoinHostPort(host, "0")}, Names: n.apiNames(), MoreNames: n.dynamicAPINames,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(n.api.Close(), closeAll(n.apiListeners)); err != nil {
			t.Error(err)
		}
	})
	return n
}

// The certificate names the bind addresses, and every host address if the API
// listens on a wildcard.
func TestNamesInCertificate(t *testing.T) {
	addresses := (&node{log: slog.New(slog.DiscardHandler)}).hostAddresses
	machine := addresses()
	for name, test := range map[string]struct {
		cfg  nodeconfig.Config
		want []string
	}{
		"one":        {nodeconfig.Config{BindAddress: []string{"127.0.0.7"}}, []string{"127.0.0.7"}},
		"more names": {nodeconfig.Config{APINames: []string{"edge.example.com", "192.0.2.9"}}, []string{"edge.example.com", "192.0.2.9"}},
		"all":        {nodeconfig.Config{BindAddress: []string{"0.0.0.0"}}, machine},
	} {
		t.Run(name, func(t *testing.T) {
			n := idleNode(t, test.cfg)
			names := map[string]bool{}
			for _, c := range n.api.Certificates() {
				if c.Name == "apiserver" {
					for _, name := range c.Names {
						names[name] = true
					}
				}
			}
			still := addresses() // other tests add and remove interfaces
			for _, want := range append(test.want, "127.0.0.1", "localhost") {
				went := slices.Contains(machine, want) && !slices.Contains(still, want)
				if !names[want] && !went {
					t.Errorf("no %q in %v", want, names)
				}
			}
			if host, _, _ := net.SplitHostPort(n.api.Address()); host != "127.0.0.1" {
				t.Errorf("the node's own clients are sent to %s", n.api.Address())
			}
		})
	}
}

// A port conflict names the address. An address that no interface has is reported
// as a problem and does not fail the start.
func TestListenOnExtraAddresses(t *testing.T) {
	n := idleNode(t, nodeconfig.Config{BindAddress: []string{"127.0.0.7", "192.0.2.77"}})
	taken, err := net.Listen("tcp", net.JoinHostPort("127.0.0.7", strconv.Itoa(n.api.Port())))
	if err != nil {
		t.Fatal(err)
	}
	if err := n.listenOnExtraAddresses(t.Context()); !errors.Is(err, syscall.EADDRINUSE) || !strings.Contains(err.Error(), "127.0.0.7") {
		t.Errorf("got %v, want an error that names the address", err)
	}
	n.apiListeners = nil
	if err := taken.Close(); err != nil {
		t.Fatal(err)
	}
	if err := n.listenOnExtraAddresses(t.Context()); err != nil {
		t.Fatal(err)
	}
	var at []string
	for _, l := range n.apiListeners {
		at = append(at, l.Addr().(*net.TCPAddr).IP.String())
	}
	if diff := cmp.Diff(at, []string{"127.0.0.7", "192.0.2.77"}); diff != "" {
		t.Error(diff)
	}
	problems := n.bindProblems()
	if len(problems) != 1 || problems[0].Field != "bindAddress 192.0.2.77" {
		t.Errorf("got %+v, want 192.0.2.77 alone", problems)
	}
	if diff := cmp.Diff(n.externalEndpoints(), []string{"192.0.2.77:" + strconv.Itoa(n.api.Port())}); diff != "" {
		t.Error(diff)
	}
}
