package testenv

import (
	"context"
	"fmt"
	"net"
	"os"
	"runtime"
	"testing"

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
	return ListenAt(ctx, netns, "127.0.0.1")
}

// ListenAt is like ListenIn, on any address of the namespace.
func ListenAt(ctx context.Context, netns, ip string) (net.Listener, error) {
	listen := func() (net.Listener, error) {
		return new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(ip, "0"))
	}
	if netns == "" {
		return listen()
	}
	return openIn(netns, listen)
}

func openIn[T any](netns string, open func() (T, error)) (socket T, err error) {
	err = InNetNS(netns, func() error {
		socket, err = open()
		return err
	})
	return socket, err
}

// InNetNS calls f on a thread in the network namespace at the path netns.
func InNetNS(netns string, f func() error) error {
	file, err := os.Open(netns)
	if err != nil {
		return err
	}
	defer file.Close()

	result := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		if err := unix.Setns(int(file.Fd()), unix.CLONE_NEWNET); err != nil {
			result <- fmt.Errorf("enter network namespace %s: %w", netns, err)
			return
		}
		result <- f()
	}()
	return <-result
}

// EnterNewNetNS moves the test's goroutine, and the processes that it starts, into a new network
// namespace. It calls Need for "root".
func EnterNewNetNS(t testing.TB) {
	t.Helper()
	Need(t, "root")
	runtime.LockOSThread() // never unlocked: the thread and its namespace end with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatalf("create a network namespace: %v", err)
	}
}
