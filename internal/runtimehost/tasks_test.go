package runtimehost

import (
	"context"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

func TestSignalOf(t *testing.T) {
	for signal, want := range map[runtimeapi.Signal]syscall.Signal{
		runtimeapi.Signal_SIGNAL_RUNTIME_DEFAULT: syscall.SIGTERM,
		runtimeapi.Signal_SIGNAL_SIGQUIT:         syscall.SIGQUIT,
		runtimeapi.Signal_SIGNAL_SIGIOT:          syscall.SIGABRT,
		runtimeapi.Signal_SIGNAL_SIGRTMINPLUS3:   37,
		runtimeapi.Signal_SIGNAL_SIGRTMAXMINUS1:  63,
		runtimeapi.Signal_SIGNAL_SIGRTMAX:        64,
	} {
		if got := signalOf(signal); got != want {
			t.Errorf("%v: got %d, want %d", signal, got, want)
		}
	}
}

func TestWhenAHungShimIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := sampleConfig()
		cfg.RunDir = t.TempDir()
		w := newShimWatcher(cfg)
		shim := hungShim{tasks: []task{{id: "web", pid: os.Getpid()}}, since: time.Now()}
		expect := func(when string, want bool) {
			t.Helper()
			if _, _, err := w.scan(t.Context()); err != nil {
				t.Fatal(err)
			}
			if got := w.blocks(shim); got != want {
				t.Errorf("%s: got %t", when, got)
			}
		}
		stop := func(id string, call func() error) {
			_ = w.intercept(t.Context(), "", &runtimeapi.StopContainerRequest{ContainerId: id}, nil, nil,
				func(context.Context, string, any, any, *grpc.ClientConn, ...grpc.CallOption) error { return call() })
		}
		stop("web", func() error {
			expect("during a short stall", false)
			time.Sleep(time.Hour)
			expect("while a stop waits", true)
			return nil
		})
		stop("other", func() error { return context.DeadlineExceeded })
		expect("while no call waits for it", false)
		stop("web", func() error { return context.DeadlineExceeded })
		expect("after a stop has failed", true)
		time.Sleep(time.Hour)
		expect("long after that", false)
		shim.tasks = append(shim.tasks, task{id: "exited"})
		expect("after a container has exited", true)
	})
}
