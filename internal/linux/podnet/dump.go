package podnet

import (
	"errors"

	"github.com/vishvananda/netlink"
)

// dumpAttempts bounds the retries of an interrupted netlink dump. An attempt takes less than a
// millisecond.
const dumpAttempts = 100

// consistentDump retries a netlink dump until the kernel completes it without a concurrent change.
// Starting and stopping pods changes links, routes and addresses constantly, and an interrupted
// dump may have missing or stale entries.
func consistentDump[T any](list func() ([]T, error)) (all []T, err error) {
	for range dumpAttempts {
		all, err = list()
		if !errors.Is(err, netlink.ErrDumpInterrupted) {
			break
		}
	}
	return all, err
}

func interfaces() ([]netlink.Link, error) { return consistentDump(netlink.LinkList) }

// addresses returns one family's addresses of link, or of all links if it is nil.
func addresses(link netlink.Link, family int) ([]netlink.Addr, error) {
	return consistentDump(func() ([]netlink.Addr, error) { return netlink.AddrList(link, family) })
}
