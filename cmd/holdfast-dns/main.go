// Command holdfast-dns is the cluster DNS server of a standalone node. The agent
// starts it from the runtime directory, and it keeps running without the agent.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"syscall"

	"github.com/holdfast-dev/holdfast/internal/network/clusterdns/nameserver"
)

// nobody is the conventional user and group without privileges.
const nobody = 65534

func main() {
	cfg := nameserver.Config{Log: slog.New(slog.NewTextHandler(os.Stderr, nil))}
	flag.StringVar(&cfg.Dir, "dir", "", "directory of the zone file and the control socket")
	flag.TextVar(&cfg.Address, "address", netip.AddrPort{}, "address and preferred port to listen on")
	flag.TextVar(&cfg.PodSubnet, "pod-subnet", netip.Prefix{}, "subnet of the clients that get answers")
	flag.TextVar(&cfg.ServiceRange, "service-range", netip.Prefix{}, "range of the cluster IPs")
	flag.StringVar(&cfg.ResolvConf, "resolv-conf", "/etc/resolv.conf", "file that lists the upstream resolvers")
	flag.StringVar(&cfg.Revision, "revision", "", "value to report on the control socket")
	flag.Parse()
	if cfg.Dir == "" || !cfg.Address.IsValid() || !cfg.PodSubnet.IsValid() || !cfg.ServiceRange.IsValid() {
		fmt.Fprintln(os.Stderr, `holdfast-dns: -dir, -address, -pod-subnet and -service-range are required; "holdfast up" starts this command`)
		os.Exit(2)
	}
	if err := run(cfg); err != nil {
		fmt.Fprintln(os.Stderr, "holdfast-dns:", err)
		os.Exit(1)
	}
}

func run(cfg nameserver.Config) error {
	// Both settings trade a little CPU for memory.
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(20)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	server, err := nameserver.Listen(ctx, cfg)
	if err != nil {
		return err
	}
	if err := dropPrivileges(cfg.ResolvConf); err != nil {
		cfg.Log.Warn("cannot drop privileges; running as root", "err", err)
	}
	// Closing standard output signals readiness: the agent waits for the end of that stream.
	if err := os.Stdout.Close(); err != nil {
		return err
	}
	return server.Serve(ctx)
}

// dropPrivileges switches to nobody, since the server parses what pods send. It
// remains root if only root can read resolvConf.
func dropPrivileges(resolvConf string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	if err := syscall.Setgroups(nil); err != nil {
		return err
	}
	if err := syscall.Setgid(nobody); err != nil {
		return err
	}

	// The file is first read with only the effective user changed, because Setuid cannot be undone.
	if err := syscall.Seteuid(nobody); err != nil {
		return err
	}
	_, errRead := os.ReadFile(resolvConf)
	if err := syscall.Seteuid(0); err != nil {
		return err
	}
	if errors.Is(errRead, os.ErrPermission) {
		return errRead
	}
	return syscall.Setuid(nobody)
}
