package podnet

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/linux/procread"
)

// A Listener is a socket of the host that accepts traffic from any peer.
type Listener struct {
	// Addr is the zero value for a socket that is bound to every address.
	Addr  netip.Addr
	Port  int
	inode string
}

// listenState is the state of such a socket in /proc/net: LISTEN for TCP, and CLOSE
// for an unconnected UDP socket.
var listenState = map[string]string{"tcp": "0A", "udp": "07"}

// Listeners returns the host's listeners of "tcp" or "udp" for one IP family, and
// none for other protocols.
func Listeners(protocol string, ipv6 bool) ([]Listener, error) {
	if listenState[protocol] == "" {
		return nil, nil
	}
	var all []Listener
	files := []string{protocol, protocol + "6"}
	if ipv6 {
		files = files[1:]
	}

	for _, file := range files {
		data, err := os.ReadFile("/proc/thread-self/net/" + file)
		if errors.Is(err, fs.ErrNotExist) {
			continue // no IPv6
		}
		if err != nil {
			return nil, err
		}
		all = append(all, parseListeners(protocol, string(data), ipv6)...)
	}
	return all, nil
}

// describeListeners returns a description of each process that listens on one of
// the ports.
func describeListeners(ports []hostPort, ipv6 bool) ([]string, error) {
	var found []string
	for _, protocol := range []string{"tcp", "udp"} {
		if !slices.ContainsFunc(ports, func(p hostPort) bool { return p.protocol == protocol }) {
			continue
		}
		listeners, err := Listeners(protocol, ipv6)
		if err != nil {
			return nil, err
		}
		for _, l := range listeners {
			i := slices.IndexFunc(ports, hostPort{protocol, l.Addr, l.Port}.overlaps)
			if i < 0 {
				continue
			}
			text := fmt.Sprintf("%s listens on host %s", l.Process(), ports[i])
			if !slices.Contains(found, text) {
				found = append(found, text)
			}
		}
	}
	return found, nil
}

// parseListeners parses a socket table of /proc/net; see proc(5). An IPv6 socket
// that is bound to every address counts for both families.
func parseListeners(protocol, table string, ipv6 bool) []Listener {
	var all []Listener
	for line := range strings.Lines(table) {
		fields := strings.Fields(line)
		if len(fields) < 10 || fields[3] != listenState[protocol] {
			continue
		}
		host, port, ok := strings.Cut(fields[1], ":")
		number, err := strconv.ParseUint(port, 16, 16)
		addr, okAddr := kernelAddr(host)
		if !ok || err != nil || !okAddr {
			continue
		}
		if addr.Is6() != ipv6 && !addr.IsUnspecified() {
			continue
		}
		l := Listener{Port: int(number), inode: fields[9]}
		if !addr.IsUnspecified() {
			l.Addr = addr
		}
		all = append(all, l)
	}
	return all
}

// kernelAddr parses an address of /proc/net: 32-bit words, little-endian on the supported
// architectures.
func kernelAddr(text string) (netip.Addr, bool) {
	raw, err := hex.DecodeString(text)
	if err != nil || len(raw)%4 != 0 {
		return netip.Addr{}, false
	}
	for word := range slices.Chunk(raw, 4) {
		slices.Reverse(word)
	}
	addr, ok := netip.AddrFromSlice(raw)
	return addr.Unmap(), ok
}

// Process describes the process that has the socket open. It scans all of /proc.
func (l Listener) Process() string {
	link := "socket:[" + l.inode + "]"
	processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, dir := range processes {
		for d, err := range procread.Descriptors(dir) {
			if err != nil || d.Target != link { // The process may have exited.
				continue
			}
			if name, err := os.ReadFile(filepath.Join(dir, "comm")); err == nil {
				return fmt.Sprintf("%s (process %s)", strings.TrimSpace(string(name)), filepath.Base(dir))
			}
		}
	}
	return "a process"
}
