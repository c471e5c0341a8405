package provisioner

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A cluster is a control plane and the mounts of its nodes.
type cluster struct {
	*controlplane.Test
	b     *testing.B
	disks string // has a shared mount for each node
	pods  string // a shared mount that every node sees, and that has no volume
}

func newCluster(b *testing.B) *cluster {
	c := &cluster{Test: controlplane.Start(b, controlplane.Config{}), b: b, disks: b.TempDir(), pods: b.TempDir()}
	mountShared(b, c.pods)
	return c
}

func mountShared(b *testing.B, dir string) {
	disktest.Tmpfs(b, dir)
	testkit.Must(b, syscall.Mount("", dir, "", syscall.MS_SHARED, ""))
}

// churn mounts and unmounts a filesystem once a second, as pods do when they start and stop.
func (c *cluster) churn(period time.Duration) {
	dir := filepath.Join(c.pods, "token")
	for end := time.Now().Add(period); time.Now().Before(end); {
		testkit.Must(c.b, disktest.MountTmpfs(dir))
		time.Sleep(time.Second / 2)
		testkit.Must(c.b, syscall.Unmount(dir, 0))
		time.Sleep(time.Second / 2)
	}
}

// A process is a provisioner in a mount namespace of its own, so that it sees no other node's volumes.
type process struct {
	cmd *exec.Cmd
	dir string // the discovery directory
	etc string // replaces /etc, because upstream has no flag for its configuration
}

// newProcess prepares a provisioner with default flags, and with one class that is named after its node.
func (c *cluster) newProcess(kubeconfig, node string, isUpstream bool) *process {
	b := c.b
	p := &process{dir: filepath.Join(c.disks, node), etc: b.TempDir()}
	mountShared(b, p.dir)
	config := filepath.Join(p.etc, "provisioner/config")
	testkit.Must(b, os.MkdirAll(config, 0o755))
	testkit.Must(b, os.WriteFile(config+"/storageClassMap", fmt.Appendf(nil, "%s: {hostDir: %q, mountDir: %[2]q}", node, p.dir), 0o644))
	testkit.Must(b, os.WriteFile(config+"/labelsForPV", []byte("node: "+node), 0o644))

	const listen = "--listen-address=127.0.0.1:0"
	if isUpstream {
		p.cmd = exec.CommandContext(b.Context(), *upstream, listen)
	} else {
		p.cmd = exec.CommandContext(b.Context(), *program, listen, "--state-dir", b.TempDir(), "--control-socket=")
	}
	p.cmd.Env = append(os.Environ(), "MY_NODE_NAME="+node, "KUBECONFIG="+kubeconfig)
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return p
}

// start returns the time at which the program was started. The program is killed when the benchmark ends.
func (p *process) start(b *testing.B) (began time.Time) {
	log, err := os.Create(b.TempDir() + "/log")
	testkit.Must(b, err)
	defer log.Close()
	p.cmd.Stderr = log

	started, exited := make(chan error), make(chan struct{})
	go func() {
		defer close(exited)
		runtime.LockOSThread() // The namespace is the thread's, so the thread must end with this goroutine.
		if err := p.enterNamespace(); err != nil {
			started <- fmt.Errorf("create the mount namespace: %w", err)
			return
		}
		began = time.Now()
		started <- p.cmd.Start()
		_ = p.cmd.Wait() // it was killed
	}()
	testkit.Must(b, <-started)

	b.Cleanup(func() {
		<-exited
		if text, _ := os.ReadFile(log.Name()); b.Failed() {
			b.Logf("%s:\n%s", filepath.Base(p.dir), text[max(0, len(text)-2000):])
		}
	})
	return began
}

func (p *process) enterNamespace() error {
	if err := syscall.Unshare(syscall.CLONE_NEWNS); err != nil {
		return err
	}
	if err := syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_SLAVE, ""); err != nil {
		return err
	}

	disks := filepath.Dir(p.dir)
	nodes, err := os.ReadDir(disks)
	if err != nil {
		return err
	}
	for _, node := range nodes {
		if dir := filepath.Join(disks, node.Name()); dir != p.dir {
			if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
				return err
			}
		}
	}
	return syscall.Mount(p.etc, "/etc", "", syscall.MS_BIND, "")
}
