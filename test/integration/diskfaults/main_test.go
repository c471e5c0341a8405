//go:build full

// Package diskfaults tests the local volume provisioner on real devices and a real control plane
// while disks, the host and the provisioner itself fail.
//
// The soak tier tries every crash point and many more random histories.
package diskfaults

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/holdfast-dev/holdfast/internal/provisioner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/test/faults/deathpoint"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestDiskFaults(t *testing.T) {
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	c := controlplane.Start(t, controlplane.Config{Arguments: map[controlplane.Component][]string{
		controlplane.ControllerManager: {"--kube-api-qps=1000", "--kube-api-burst=1000", "--pvclaimbinder-sync-period=1s"},
	}})
	run := func(name string, test func(*testing.T, *controlplane.Test)) {
		t.Run(name, func(t *testing.T) { test(t, c) })
	}
	run("random histories", testRandomHistories)
	run("crash between steps", testCrashBetweenSteps)
	run("power cut after a wipe", testPowerCutAfterAWipe)
	run("names swapped under a claim", testNamesSwapped)
	run("full disks", testFullDisks)
	run("dead disk", testDeadDisk)
	run("hanging mount", testHangingMount)
	run("a thousand volumes", testThousandVolumes)
}

func exhaustive() bool { return testkit.Soak }

// agentVariable holds an agentConfig, and turns the test binary into a provisioner that can be
// killed.
const agentVariable = "HOLDFAST_TEST_PROVISIONER"

type agentConfig struct {
	Kubeconfig, Node, Dir string
	Settings              settings.Settings
	Period                time.Duration
	Armed                 bool // for deathpoint
}

func TestMain(m *testing.M) {
	if text := os.Getenv(agentVariable); text != "" {
		fmt.Fprintln(os.Stderr, "the provisioner ended:", runAgent(text))
		os.Exit(1)
	}
	disktest.Isolate()
	m.Run()
}

func runAgent(text string) error {
	var cfg agentConfig
	if err := json.Unmarshal([]byte(text), &cfg); err != nil {
		return err
	}
	rest, err := clientcmd.BuildConfigFromFlags("", cfg.Kubeconfig)
	if err != nil {
		return err
	}
	rest.QPS = -1
	p, err := provisioner.New(provisioner.Config{
		Client: kubernetes.NewForConfigOrDie(rest), NodeName: cfg.Node, Settings: &cfg.Settings,
		StateDir: filepath.Join(cfg.Dir, "state"), PodsDir: filepath.Join(cfg.Dir, "pods"), DiscoveryPeriod: cfg.Period,
		Log: slog.New(slog.NewTextHandler(os.Stderr, nil)),
	})
	if err != nil {
		return err
	}
	socket := filepath.Join(cfg.Dir, "socket")
	_ = os.Remove(socket) // left by the previous process
	listener, err := net.Listen("unix", socket)
	if err != nil {
		return err
	}
	go func() {
		_ = http.Serve(listener, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if path := r.FormValue("wipe"); path != "" {
				fmt.Fprintln(os.Stderr, "asked to wipe", path, p.Wipe(r.Context(), path))
			}
			_ = json.NewEncoder(w).Encode(p.Entries())
		}))
	}()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // it ends with the test's process
		os.Exit(1)
	}()
	if cfg.Armed {
		if err := deathpoint.Arm(); err != nil {
			return err
		}
	}
	return p.Run(context.Background())
}
