package hoststats

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"sync"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// Paths of the host's resolver configuration.
const (
	resolvConf = "/etc/resolv.conf"
	// resolvedConf lists systemd-resolved's upstream servers.
	resolvedConf = "/run/systemd/resolve/resolv.conf"
)

// stubs are systemd-resolved's loopback listeners, which a pod with its own network namespace
// cannot reach.
var stubs = []string{"127.0.0.53", "127.0.0.54"}

// A Resolver reads the host's resolver configuration. It is safe for concurrent use.
type Resolver struct {
	log *slog.Logger
	// plain is the path of /etc/resolv.conf or of the custom file.
	plain string
	// resolved is the path of systemd-resolved's list of upstream servers. It is empty if a custom
	// file is configured.
	resolved string

	mu      sync.Mutex // guards the fields below
	last    criconfig.DNS
	failure string // error of the last read, or ""
}

// NewResolver returns a Resolver for file, or for the host's /etc/resolv.conf if file is empty. It
// does no I/O.
func NewResolver(file string, log *slog.Logger) *Resolver {
	if file == "" || file == resolvConf {
		return &Resolver{log: log, plain: resolvConf, resolved: resolvedConf}
	}
	return &Resolver{log: log, plain: file}
}

// DNS returns the current configuration, which changes with the host's DHCP lease or network. On a
// host with systemd-resolved it returns the upstream servers, as kubeadm arranges for the upstream
// kubelet; a custom file is used as is. After a read error it returns the last configuration. A
// missing /etc/resolv.conf yields an empty one.
func (r *Resolver) DNS() criconfig.DNS {
	dns, err := r.read()
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil {
		if r.failure != err.Error() {
			r.log.Warn("cannot read the resolver configuration; using the last valid one", "err", err)
		}
		r.failure = err.Error()
		return r.last
	}
	r.last = dns
	r.failure = ""
	return dns
}

func (r *Resolver) read() (criconfig.DNS, error) {
	dns, err := readDNS(r.plain)
	if r.resolved == "" {
		return dns, err
	}
	if errors.Is(err, fs.ErrNotExist) {
		return criconfig.DNS{}, nil
	}
	if err != nil {
		return dns, err
	}

	usesStub := slices.ContainsFunc(dns.Servers, func(s string) bool { return slices.Contains(stubs, s) })
	if !usesStub {
		return dns, nil
	}
	upstream, err := readDNS(r.resolved)
	if errors.Is(err, fs.ErrNotExist) {
		return dns, nil
	}
	return upstream, err
}

func readDNS(path string) (criconfig.DNS, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return criconfig.DNS{}, fmt.Errorf("read the resolver configuration: %w", err)
	}
	return criconfig.ParseResolvConf(textfile.DecodeVerbatim(text)), nil
}
