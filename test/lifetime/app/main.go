// Command app is every program of the lifetime test that is not Holdfast:
//
//	app serve REV PREFIX DELAY    store records in /data, and serve them on port 8080 until DELAY after SIGTERM
//	app webhook                   admit everything on port 8443; on port 8080, connect to other pods
//	app exit                      succeed
//	app sleep DURATION            succeed after that time
//	app occupy FILE               write 20 MiB, and wait
//	app grow FILE KIB             write that much each second
//	app leak                      allocate more and more memory
//	app flood                     log 200 MB, and wait
//	app registry DIR              serve images on 127.0.0.1:5000
//	app git DIR                   serve git repositories on 127.0.0.1:5001
//	app fill-store ROOT           create ConfigMaps until the node in ROOT rejects them
//	app kill-at POINT COMMAND...  run a command, and kill it just before a system call
//	app supervised COMMAND...     be the child process of kill-at
package main

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"
)

func main() {
	terminated := make(chan os.Signal, 1)
	signal.Notify(terminated, syscall.SIGTERM)
	done := make(chan error, 1)
	go func() { done <- run(os.Args[1:]) }()
	select {
	case <-terminated:
		time.Sleep(stopDelay(os.Args[1:]))
	case err := <-done:
		if err != nil {
			fmt.Fprintln(os.Stderr, "app:", err)
			os.Exit(1)
		}
	}
}

// stopDelay returns how long a command goes on after SIGTERM, as a database does while it saves its data.
func stopDelay(args []string) time.Duration {
	if len(args) != 4 || args[0] != "serve" {
		return 0
	}
	delay, _ := time.ParseDuration(args[3]) // the test passes constants
	return delay
}

func run(args []string) error {
	switch {
	case len(args) == 4 && args[0] == "serve":
		return serve(args[1], args[2])
	case len(args) == 1 && args[0] == "webhook":
		return webhook()
	case len(args) == 1 && args[0] == "exit":
		return nil
	case len(args) == 2 && args[0] == "sleep":
		duration, err := time.ParseDuration(args[1])
		time.Sleep(duration)
		return err
	case len(args) == 2 && args[0] == "occupy":
		if err := os.WriteFile(args[1], make([]byte, 20<<20), 0o600); err != nil {
			return err
		}
		select {}
	case len(args) == 3 && args[0] == "grow":
		return grow(args[1], args[2])
	case len(args) == 1 && args[0] == "leak":
		return leak()
	case len(args) == 1 && args[0] == "flood":
		return flood()
	case len(args) == 2 && args[0] == "registry":
		return serveRegistry(args[1])
	case len(args) == 2 && args[0] == "git":
		return serveGit(args[1])
	case len(args) == 2 && args[0] == "fill-store":
		return fillStore(args[1])
	case len(args) > 2 && args[0] == "kill-at":
		return killAt(args[1], args[2:])
	case len(args) > 1 && args[0] == "supervised":
		return execSupervised(args[1:])
	default:
		return errors.New("unknown command")
	}
}
