// Package netwatch reports changes to the host's interfaces, addresses, routes and firewall rules.
//
// It subscribes to the kernel's netlink notifications, so it does no work while nothing changes.
// Only the legacy iptables backend, which sends none, is polled.
//
// Run has one goroutine for each of those sources.
package netwatch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

const (
	// settleTime lets the commands of one change, such as a flush of several tables, finish.
	settleTime = 100 * time.Millisecond
	// minInterval limits the rate of signals from one source, and is the period of polling.
	minInterval = 2 * time.Second
)

// A Watcher has subscriptions in the network namespace in which it was opened.
type Watcher struct {
	sockets []*os.File
	// poll is set if the firewall can change without a notification. last is then the result of the
	// previous poll.
	poll    bool
	last    iptables.Generation
	changed notify.Signal
}

// Open subscribes to changes. Those of IPv6 addresses and routing are included only if ipv6 is set. The
// caller must have run iptables already, because Open detects the legacy backend by the tables that
// are in use. The caller must also call Run.
func Open(ipv6 bool) (*Watcher, error) {
	groups := []int{unix.RTNLGRP_LINK, unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV4_RULE, unix.RTNLGRP_IPV4_NETCONF}
	if ipv6 {
		groups = append(groups, unix.RTNLGRP_IPV6_IFADDR, unix.RTNLGRP_IPV6_ROUTE, unix.RTNLGRP_IPV6_RULE, unix.RTNLGRP_IPV6_NETCONF)
	}
	routing, err := subscribe(unix.NETLINK_ROUTE, groups...)
	if err != nil {
		return nil, fmt.Errorf("subscribe to network changes: %w", err)
	}
	w := &Watcher{sockets: []*os.File{routing}, last: iptables.CurrentGeneration(), changed: notify.NewSignal()}
	firewall, err := subscribe(unix.NETLINK_NETFILTER, unix.NFNLGRP_NFTABLES)
	if err == nil { // a kernel with only the legacy backend may lack the protocol
		w.sockets = append(w.sockets, firewall)
	}
	w.poll = err != nil || w.last.Legacy()
	return w, nil
}

func subscribe(protocol int, groups ...int) (*os.File, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, protocol)
	if err != nil {
		return nil, err
	}
	address := &unix.SockaddrNetlink{Family: unix.AF_NETLINK}
	for _, group := range groups {
		address.Groups |= 1 << (group - 1)
	}
	if err := unix.Bind(fd, address); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), "netlink"), nil
}

// Changed signals after every change since Open, the caller's own included. Changes coalesce.
func (w *Watcher) Changed() <-chan struct{} { return w.changed }

// Run signals changes until ctx is done, and then closes the subscriptions.
func (w *Watcher) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, socket := range w.sockets {
		wg.Go(func() { w.listen(ctx, socket) })
	}
	for w.poll && retry.Sleep(ctx, minInterval) {
		if current := iptables.CurrentGeneration(); current != w.last {
			w.last = current
			w.changed.Notify()
		}
	}
	<-ctx.Done()
	for _, socket := range w.sockets {
		_ = socket.Close() // unblocks listen
	}
	wg.Wait()
}

// listen signals once for each burst of notifications on a socket, until the socket is closed.
func (w *Watcher) listen(ctx context.Context, socket *os.File) {
	raw, err := socket.SyscallConn()
	if err != nil {
		return // closed
	}
	for raw.Read(discard) == nil && retry.Sleep(ctx, settleTime) {
		_ = raw.Control(func(fd uintptr) { discard(fd) })
		w.changed.Notify()
		retry.Sleep(ctx, minInterval)
	}
}

// discard empties a socket and reports whether it contained a notification.
func discard(fd uintptr) (found bool) {
	var buf [1]byte
	for {
		// ENOBUFS stands for notifications that did not fit into the socket.
		if _, err := unix.Read(int(fd), buf[:]); err != nil && !errors.Is(err, unix.ENOBUFS) {
			return found
		}
		found = true
	}
}
