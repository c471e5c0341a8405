package joined

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// A process is a started agent.
type process struct {
	cmd   *exec.Cmd
	stdin io.Closer // closing it stops the agent
	done  chan error
}

// StartAgent starts the agent, which must not be running. It does not wait for readiness.
func (n *Node) StartAgent() {
	n.t.Helper()
	n.life.agent = n.startProcess(false)
}

// StartRuntime starts only containerd and the pod network, and waits until they are ready. Another
// kubelet needs that after a Reboot. The agent must not be running.
func (n *Node) StartRuntime() {
	n.t.Helper()
	p := n.startProcess(true)
	n.must("start the runtime", <-p.done)
}

func (n *Node) startProcess(runtimeOnly bool) *process {
	n.t.Helper()
	if n.life.agent != nil {
		n.t.Fatal("the agent is already running")
	}
	cert, key, err := n.Serving("kubelet-"+n.Name, "system:node:"+n.Name, n.Name, n.Instance.Gateway().String())
	n.must("certificate of the agent", err)
	bootstrap := ""
	if n.Options.Bootstrap {
		bootstrap = n.BootstrapKubeconfig()
	}
	data, err := json.Marshal(agentConfig{
		Bootstrap: bootstrap,
		Name:      n.Name, Root: n.Instance.Root, RuntimeDir: testenv.RuntimeDir(n.t), Kubeconfig: n.kubeconfig,
		Cert: cert, Key: key, ClientCA: n.CAFile(), Options: n.Options, RuntimeOnly: runtimeOnly,
	})
	n.must("configuration of the agent", err)
	file := n.Instance.Path("joined.json")
	n.must("configuration of the agent", atomicfile.Write(file, data, 0o600))
	log, err := os.OpenFile(n.LogFileOfAgent(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	n.must("log of the agent", err)
	defer log.Close()
	cmd := exec.Command(os.Args[0]) //nolint:noctx // outlives the call
	cmd.Env = slices.Concat(os.Environ(), n.Options.Env, []string{agentEnv + "=" + file})
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	stdin, err := cmd.StdinPipe()
	n.must("start the agent", err)
	n.must("start the agent", cmd.Start())
	p := &process{cmd: cmd, stdin: stdin, done: make(chan error, 1)}
	go func() { p.done <- cmd.Wait() }() // signalAgent or StartRuntime waits for it
	return p
}

// StopAgent stops the agent with SIGTERM; pods keep running.
func (n *Node) StopAgent() {
	n.t.Helper()
	n.must("stop the agent", n.signalAgent(syscall.SIGTERM))
}

// KillAgent simulates a crash of the agent.
func (n *Node) KillAgent() {
	n.t.Helper()
	_ = n.signalAgent(syscall.SIGKILL) // the error only reports the kill
}

func (n *Node) signalAgent(sig syscall.Signal) error {
	n.t.Helper()
	if n.life.agent == nil {
		n.t.Fatal("the agent is not running")
	}
	_ = n.life.agent.cmd.Process.Signal(sig) // it may have exited already, which the wait reports
	err := <-n.life.agent.done
	_ = n.life.agent.stdin.Close() // its reader has exited
	n.life.agent = nil
	return err
}

// endAgent stops the agent if it is running, and prints its log if the test failed.
func (n *Node) endAgent() {
	if n.life.agent != nil {
		if err := n.signalAgent(syscall.SIGTERM); err != nil {
			n.t.Errorf("agent: %v", err)
		}
	}
	if n.t.Failed() {
		log, err := os.ReadFile(n.LogFileOfAgent())
		const most = 32 << 10
		n.t.Logf("the agent's log (%v) ends so:\n%s", err, log[max(0, len(log)-most):])
	}
}

// AgentPID returns the process ID of the running agent.
func (n *Node) AgentPID() int {
	n.t.Helper()
	if n.life.agent == nil {
		n.t.Fatal("the agent is not running")
	}
	return n.life.agent.cmd.Process.Pid
}

// LogFileOfAgent returns the path of the agent's log, which spans restarts.
func (n *Node) LogFileOfAgent() string { return n.Instance.Path("agent.log") }

// Report queries the running agent.
func (n *Node) Report(ctx context.Context) (Report, error) {
	client := &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket(n.Instance))
		},
	}}
	var r Report
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://agent/", http.NoBody)
	if err != nil {
		return r, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return r, err
	}
	defer resp.Body.Close()
	return r, json.NewDecoder(resp.Body).Decode(&r)
}

// AwaitSynced waits until the agent has applied the pods of every source.
func (n *Node) AwaitSynced() {
	n.t.Helper()
	n.Eventually("the agent has the pods of every source", func(ctx context.Context) (bool, error) {
		r, err := n.Report(ctx)
		return r.Synced, err
	})
}

// AwaitReady waits until the Node object is Ready. The status from an earlier run of the agent
// counts until the controllers mark the node unreachable.
func (n *Node) AwaitReady() {
	n.t.Helper()
	n.Eventually("the node is ready", func(ctx context.Context) (bool, error) {
		if n.life.agent == nil {
			return false, fmt.Errorf("the agent is not running")
		}
		node, err := n.Admin.CoreV1().Nodes().Get(ctx, n.Name, metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		for _, c := range node.Status.Conditions {
			if c.Type == v1.NodeReady {
				return c.Status == v1.ConditionTrue && len(node.Spec.Taints) == 0, fmt.Errorf("%s: %s, taints %v", c.Reason, c.Message, node.Spec.Taints)
			}
		}
		return false, fmt.Errorf("no condition %s", v1.NodeReady)
	})
}
