package runtimehost

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/sets"
)

// containerd buffers 1 MiB of each layer before it writes any of it. If many layers share a slow line, none of them
// grows for minutes. The kernel's counters of containerd's connections show those bytes as they arrive.

// traffic is the recent history of the bytes that containerd has received from registries. The zero value has no sample.
type traffic struct {
	progress
	// received has the counter of each connection at the last sample.
	received map[socketInode]uint64
}

type socketInode uint32

// update adds what the connections have received since the last sample.
func (t *traffic) update(now time.Time, received map[socketInode]uint64) {
	last, _ := t.last()
	bytes := last.bytes
	for inode, n := range received {
		bytes += int64(n - min(n, t.received[inode]))
	}
	t.received = received
	t.record(now, bytes, 0)
}

// receivedBytes returns how many bytes each outgoing TCP connection of a process has received. The process must be
// in the caller's network namespace.
func receivedBytes(pid int) (map[socketInode]uint64, error) {
	inodes, err := socketsOf(pid)
	if err != nil {
		return nil, err
	}

	var sockets []*netlink.InetDiagTCPInfoResp
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		all, err := netlink.SocketDiagTCPInfo(family)
		if err != nil && !errors.Is(err, unix.ENOENT) { // A kernel without IPv6 has no such sockets.
			return nil, fmt.Errorf("list TCP sockets: %w", err)
		}
		for _, s := range all {
			if inodes.Has(socketInode(s.InetDiagMsg.INode)) && s.TCPInfo != nil {
				sockets = append(sockets, s)
			}
		}
	}

	// Incoming connections are the streams of exec, attach and port-forward.
	listening := sets.New[uint16]()
	for _, s := range sockets {
		if s.InetDiagMsg.State == netlink.TCP_LISTEN {
			listening.Insert(s.InetDiagMsg.ID.SourcePort)
		}
	}
	received := map[socketInode]uint64{}
	for _, s := range sockets {
		if !listening.Has(s.InetDiagMsg.ID.SourcePort) {
			received[socketInode(s.InetDiagMsg.INode)] = s.TCPInfo.Bytes_received
		}
	}
	return received, nil
}

// socketsOf returns the sockets that a process has open.
func socketsOf(pid int) (sets.Set[socketInode], error) {
	dir := procPath(pid, "fd")
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}

	inodes := sets.New[socketInode]()
	for _, entry := range entries {
		target, _ := os.Readlink(filepath.Join(dir, entry.Name())) // The file may have been closed.
		var inode socketInode
		if _, err := fmt.Sscanf(target, "socket:[%d]", &inode); err == nil {
			inodes.Insert(inode)
		}
	}
	return inodes, nil
}

// A share is what is known of one download when the traffic is divided.
type share struct {
	// rate is how fast its blobs grow, in bytes per second.
	rate int64
	// unfinished is the number of its blobs that are incomplete.
	unfinished int
}

// divideTraffic returns the rate of each download. total is the rate of all connections, or 0 if that is unknown.
// The kernel does not know which pull a connection serves. So each download gets the rate at which its blobs grow,
// and the bytes that no blob shows yet are divided among the unfinished blobs.
func divideTraffic(total int64, shares []share) []int64 {
	var explained, unfinished int64
	for _, s := range shares {
		explained += s.rate
		unfinished += int64(s.unfinished)
	}

	rates := make([]int64, len(shares))
	for i, s := range shares {
		rates[i] = s.rate
		switch {
		case total == 0:
		case total < explained: // Many blobs have written their buffers at the same time.
			rates[i] = int64(float64(s.rate) / float64(explained) * float64(total))
		case unfinished > 0:
			rates[i] += (total - explained) * int64(s.unfinished) / unfinished
		}
	}
	return rates
}
