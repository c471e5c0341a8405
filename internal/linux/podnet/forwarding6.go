package podnet

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// ipv6Conf contains the IPv6 sysctls of each interface, of "all", and the "default" for new
// interfaces.
const ipv6Conf = "/proc/sys/net/ipv6/conf"

// Values of the sysctl accept_ra.
const (
	acceptRAUnlessForwarding = "1"
	acceptRAAlways           = "2"
)

// HasIPv6 reports whether the kernel has IPv6.
func HasIPv6() bool {
	_, err := os.Stat(ipv6Conf)
	return err == nil
}

func readIPv6Conf(link, name string) (string, error) {
	data, err := os.ReadFile(filepath.Join(ipv6Conf, link, name))
	return strings.TrimSpace(string(data)), err
}

// writeIPv6Conf ignores an interface that has been removed.
func writeIPv6Conf(link, name, value string) error {
	if err := os.WriteFile(filepath.Join(ipv6Conf, link, name), []byte(value), 0o644); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// ensureIPv6Forwarding enables forwarding. That alone would make the kernel ignore router
// advertisements and remove the host's default route. So the interfaces that accept advertisements are
// first set to accept them always. The marker file lists those interfaces, for restoreIPv6Forwarding.
func (n Net) ensureIPv6Forwarding() (changed bool, err error) {
	if value, err := readIPv6Conf("all", "forwarding"); err != nil || value != "0" {
		return false, err
	}
	links, err := os.ReadDir(ipv6Conf)
	if err != nil {
		return false, err
	}

	listed, err := os.ReadFile(n.marker(ipv6ForwardingWasOff))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	var accepting []string
	for _, link := range links {
		if value, _ := readIPv6Conf(link.Name(), "accept_ra"); value == acceptRAUnlessForwarding { // it may have been removed
			accepting = append(accepting, link.Name())
			listed = fmt.Appendln(listed, link.Name())
		}
	}

	if err := n.mark(ipv6ForwardingWasOff, listed); err != nil {
		return false, err
	}
	for _, link := range accepting {
		if err := writeIPv6Conf(link, "accept_ra", acceptRAAlways); err != nil {
			return true, err
		}
	}
	return true, writeIPv6Conf("all", "forwarding", "1")
}

// restoreIPv6Forwarding undoes ensureIPv6Forwarding, unless something else may need it.
func (n Net) restoreIPv6Forwarding(ctx context.Context) (note string, err error) {
	listed, err := os.ReadFile(n.marker(ipv6ForwardingWasOff))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}

	user, err := n.otherForwardingUser(ctx)
	if err != nil {
		return "", err
	}
	if user != "" {
		note = fmt.Sprintf("IPv6 forwarding stays on: %s may need it (turn off: sysctl net.ipv6.conf.all.forwarding=0)", user)
		return note, n.unmark(ipv6ForwardingWasOff)
	}

	// While forwarding is on, resetting accept_ra would cost the host its default route.
	if err := writeIPv6Conf("all", "forwarding", "0"); err != nil {
		return "", err
	}
	var errs []error
	for link := range strings.FieldsSeq(string(listed)) {
		errs = append(errs, writeIPv6Conf(link, "accept_ra", acceptRAUnlessForwarding))
	}

	if err := errors.Join(errs...); err != nil {
		return "", err // The marker remains for the next attempt.
	}
	return "", n.unmark(ipv6ForwardingWasOff)
}
