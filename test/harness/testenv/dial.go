package testenv

import (
	"context"
	"net"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// DialIn returns a dialer whose connections originate in the network namespace at the path netns.
func DialIn(netns string) func(ctx context.Context, network, address string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		return openIn(netns, func() (net.Conn, error) { return new(net.Dialer).DialContext(ctx, network, address) })
	}
}

// ListenIn listens on a free TCP port of the loopback of the network namespace at the path netns, or of
// this process if that is empty.
func ListenIn(ctx context.Context, netns string) (net.Listener, error) {
	listen := func() (net.Listener, error) { return new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0") }
	if netns == "" {
		return listen()
	}
	return openIn(netns, listen)
}

// openIn calls open on a thread in a network namespace.
func openIn[T any](netns string, open func() (T, error)) (socket T, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		var file *os.File
		if file, err = os.Open(netns); err != nil {
			return
		}
		defer file.Close()
		if err = unix.Setns(int(file.Fd()), unix.CLONE_NEWNET); err == nil {
			socket, err = open()
		}
	}()
	<-done
	return socket, err
}
