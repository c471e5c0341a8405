package serving

import (
	"errors"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/localapi"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// idleAPI returns the addresses for cfg, and an API server on them that is not running.
func idleAPI(t *testing.T, cfg nodeconfig.Config) (*API, *localapi.Server) {
	t.Helper()
	a := NewAPI(cfg, loopback, slog.New(slog.DiscardHandler))
	dir := t.TempDir()
	server, err := localapi.New(localapi.Config{
		DataDir: dir, PKIDir: dir, RunDir: dir, NodeName: "n", Log: a.log,
		Listen: []string{a.Primary(0)}, Names: a.Names(), MoreNames: a.DynamicNames,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := server.Close(); err != nil {
			t.Error(err)
		}
	})
	return a, server
}

// The certificate names the bind addresses, and every host address if the API
// listens on a wildcard.
func TestNamesInCertificate(t *testing.T) {
	addresses := (&API{log: slog.New(slog.DiscardHandler)}).hostAddresses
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
			_, server := idleAPI(t, test.cfg)
			names := map[string]bool{}
			for _, c := range server.Certificates() {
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
			if host, _, _ := net.SplitHostPort(server.Address()); host != "127.0.0.1" {
				t.Errorf("the node's own clients are sent to %s", server.Address())
			}
		})
	}
}

// A port conflict names the address. An address that no interface has is reported
// as a problem and does not fail the start.
func TestListenOnExtraAddresses(t *testing.T) {
	a, server := idleAPI(t, nodeconfig.Config{BindAddress: []string{"127.0.0.7", "192.0.2.77"}})
	taken, err := net.Listen("tcp", net.JoinHostPort("127.0.0.7", strconv.Itoa(server.Port())))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := a.ListenOnOthers(t.Context(), server.Port()); !errors.Is(err, syscall.EADDRINUSE) || !strings.Contains(err.Error(), "127.0.0.7") {
		t.Errorf("got %v, want an error that names the address", err)
	}
	if err := taken.Close(); err != nil {
		t.Fatal(err)
	}
	listeners, err := a.ListenOnOthers(t.Context(), server.Port())
	if err != nil {
		t.Fatal(err)
	}
	var at []string
	for _, l := range listeners {
		defer l.Close() //nolint:errcheck // nothing was accepted
		at = append(at, l.Addr().(*net.TCPAddr).IP.String())
	}
	if diff := cmp.Diff(at, []string{"127.0.0.7", "192.0.2.77"}); diff != "" {
		t.Error(diff)
	}
	problems := a.Problems()
	if len(problems) != 1 || problems[0].Field != "bindAddress 192.0.2.77" {
		t.Errorf("got %+v, want 192.0.2.77 alone", problems)
	}
	if diff := cmp.Diff(a.External(server.Port()), []string{"192.0.2.77:" + strconv.Itoa(server.Port())}); diff != "" {
		t.Error(diff)
	}
}
