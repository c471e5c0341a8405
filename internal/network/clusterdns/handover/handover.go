// Package handover implements the name server's control socket.
//
// A running server sends each client one message and closes the connection. The
// message describes the server and carries its UDP and TCP sockets. The agent
// uses it to find and probe the server. A new server uses it to serve from the
// same sockets before the old one exits, so that an upgrade loses no query.
package handover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// SocketName is the name of the control socket in the server's directory.
const SocketName = "control.sock"

// timeout bounds the wait for a server's message.
const timeout = 10 * time.Second

// maxMessage is the size limit of a server's message in bytes.
const maxMessage = 32 << 10

// ErrNotRunning is returned by Dial when no server listens on the control socket.
var ErrNotRunning = errors.New("no name server is running")

// Info describes a running server.
type Info struct {
	// Address is where the server listens, on both UDP and TCP.
	Address netip.AddrPort `json:"address"`
	// Revision identifies the binary and the arguments it was started with.
	Revision string `json:"revision"`
	Stats    Stats  `json:"stats,omitzero"`
}

// Send writes the server's message to a client of the control socket.
func Send(conn *net.UnixConn, info Info, udp, tcp syscall.Conn) error {
	data, err := json.Marshal(info)
	if err != nil {
		return err
	}
	return withFD(udp, func(udpFD int) error {
		return withFD(tcp, func(tcpFD int) error {
			_, _, err := conn.WriteMsgUnix(data, unix.UnixRights(udpFD, tcpFD), nil)
			return err
		})
	})
}

// withFD calls f with the descriptor of c. Unlike os.File.Fd, it leaves the
// socket non-blocking.
func withFD(c syscall.Conn, f func(fd int) error) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	var result error
	err = raw.Control(func(fd uintptr) { result = f(int(fd)) })
	return errors.Join(err, result)
}

// A Client is a connection to the control socket.
type Client struct {
	// PID is the server's process ID. It is known even if the server hangs.
	PID  int
	conn *net.UnixConn
}

// Dial connects to the server whose directory is dir.
func Dial(ctx context.Context, dir string) (*Client, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", filepath.Join(dir, SocketName))
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ECONNREFUSED) {
		return nil, ErrNotRunning
	}
	if err != nil {
		return nil, err
	}

	c := &Client{conn: conn.(*net.UnixConn)}
	err = withFD(c.conn, func(fd int) error {
		peer, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
		if err != nil {
			return err
		}
		c.PID = int(peer.Pid)
		if c.PID == 0 {
			return errors.New("the process is in another PID namespace")
		}
		return nil
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("identify the name server: %w", err), c.Close())
	}
	return c, nil
}

// Close closes the connection.
func (c *Client) Close() error { return c.conn.Close() }

// Info reads the server's message and discards the sockets.
func (c *Client) Info(ctx context.Context) (Info, error) {
	info, _, err := c.read(ctx, nil)
	return info, err
}

// Sockets reads the server's message and returns its sockets, which the caller
// must close.
func (c *Client) Sockets(ctx context.Context) (*net.UDPConn, *net.TCPListener, error) {
	const fdSize = 4 // in bytes
	_, control, err := c.read(ctx, make([]byte, unix.CmsgSpace(2*fdSize)))
	if err != nil {
		return nil, nil, err
	}

	messages, err := unix.ParseSocketControlMessage(control)
	if err != nil {
		return nil, nil, fmt.Errorf("the name server sent no sockets: %w", err)
	}
	if len(messages) != 1 {
		return nil, nil, errors.New("the name server sent no sockets")
	}

	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil {
		return nil, nil, fmt.Errorf("the name server sent no sockets: %w", err)
	}
	if len(fds) != 2 {
		return nil, nil, fmt.Errorf("the name server sent %d sockets, want 2", len(fds))
	}

	udpFile := os.NewFile(uintptr(fds[0]), "udp")
	tcpFile := os.NewFile(uintptr(fds[1]), "tcp")
	defer udpFile.Close()
	defer tcpFile.Close()
	udp, err := net.FilePacketConn(udpFile)
	if err != nil {
		return nil, nil, err
	}

	tcp, err := net.FileListener(tcpFile)
	if err != nil {
		return nil, nil, errors.Join(err, udp.Close())
	}
	return udp.(*net.UDPConn), tcp.(*net.TCPListener), nil
}

// read returns the message and the part of control that the kernel filled.
func (c *Client) read(ctx context.Context, control []byte) (Info, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = c.conn.SetReadDeadline(time.Now()) })()
	data := make([]byte, maxMessage)
	n, controlLen, _, _, err := c.conn.ReadMsgUnix(data, control)
	var info Info
	if err == nil {
		err = json.Unmarshal(data[:n], &info)
	}
	if err != nil {
		return Info{}, nil, fmt.Errorf("read from the name server: %w", err)
	}
	return info, control[:controlLen], nil
}
