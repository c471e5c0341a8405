package netpolicy

import (
	"errors"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

const (
	// socketBuffer is the size that a socket requests for its buffers, in bytes. It is not allocated. In a user
	// namespace, the kernel grants no more than net.core.rmem_max and wmem_max.
	socketBuffer = 8 << 20
	// messageCost is what a message can take of either buffer, in bytes. The kernel acknowledges each
	// message, and echoes a rule in a block of up to 8 KiB.
	messageCost = 12 << 10
	// elementsPerMessage keeps a list of elements below messageCost. It is even, so that both ends of a range are in
	// one message.
	elementsPerMessage = 200
	// kernelTimeout ends the wait for acknowledgements that the kernel omits after some errors.
	kernelTimeout = 30 * time.Second
)

// A socket is a connection to nf_tables. After an error it may have unread replies, and must be closed.
type socket struct {
	*nftables.Conn
	raw *netlink.Conn
	// capacity is the number of messages that fit into one transaction.
	capacity int
}

// A message adds one command to the next transaction.
type message func() error

// dial opens a socket that requests buffers of the given size.
func dial(buffer int) (*socket, error) {
	s := &socket{}
	var err error
	s.Conn, err = nftables.New(nftables.AsLasting(), nftables.WithSockOptions(func(raw *netlink.Conn) error {
		s.raw = raw
		return nil
	}))
	if err != nil {
		return nil, err
	}

	errSet := errors.Join(s.raw.SetReadBuffer(buffer), s.raw.SetWriteBuffer(buffer), s.extendDeadline())
	read, errRead := s.raw.ReadBuffer()
	write, errWrite := s.raw.WriteBuffer()
	if err := errors.Join(errSet, errRead, errWrite); err != nil {
		s.close()
		return nil, err
	}
	s.capacity = max(1, min(read, write)/messageCost)
	return s, nil
}

func (s *socket) close() { _ = s.CloseLasting() } // nothing is buffered

func (s *socket) extendDeadline() error { return s.raw.SetDeadline(time.Now().Add(kernelTimeout)) }

// send sends messages in order, in as many transactions as the buffers require.
func (s *socket) send(messages []message) error {
	for transaction := range slices.Chunk(messages, s.capacity) {
		for _, add := range transaction {
			if err := add(); err != nil {
				return err
			}
		}
		if err := s.commit(); err != nil {
			return err
		}
	}
	return nil
}

// commit sends the pending commands as one transaction.
func (s *socket) commit() error {
	if err := s.extendDeadline(); err != nil {
		return err
	}
	err := s.Flush()
	if errno, ok := errors.AsType[unix.Errno](err); ok {
		return errno // the first cause, not one line for each rule that depends on it
	}
	return err
}

// findTable returns nil if the kernel has no such table.
func (s *socket) findTable(t *nftables.Table) (*nftables.Table, error) {
	all, err := s.ListTablesOfFamily(t.Family)
	if i := slices.IndexFunc(all, func(found *nftables.Table) bool { return found.Name == t.Name }); i >= 0 {
		return all[i], nil
	}
	return nil, err
}
