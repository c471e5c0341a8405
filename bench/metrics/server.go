package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/test/fakes/kubeletsim"
)

const (
	readyTimeout = 3 * time.Minute
	kubeconfig   = `apiVersion: v1
kind: Config
clusters: [{name: c, cluster: {server: %q, certificate-authority-data: %s}}]
users: [{name: u, user: {token: %s}}]
contexts: [{name: c, context: {cluster: c, user: u}}]
current-context: c
`
)

// A server is the process of either metrics server.
type server struct {
	cmd    *exec.Cmd
	url    string
	client *http.Client
}

// withServer runs a program for the duration of use. After an error, its output is retained.
func withServer(ctx context.Context, c *cluster, resolution time.Duration, command []string, use func(*server) error) error {
	dir, err := os.MkdirTemp("", "bench-metrics-")
	if err != nil {
		return err
	}
	output, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return err
	}
	defer output.Close()
	s, err := startServer(ctx, c, resolution, output, command)
	if err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	defer s.stop()
	if err := use(s); err != nil {
		return fmt.Errorf("%s, whose output is in %s: %w", command[0], output.Name(), err)
	}
	return os.RemoveAll(dir)
}

// startServer starts a program, with its output in log and its files in the same directory.
func startServer(ctx context.Context, c *cluster, resolution time.Duration, log *os.File, command []string) (*server, error) {
	dir := filepath.Dir(log.Name())
	config := filepath.Join(dir, "kubeconfig")
	if err := os.WriteFile(config, fmt.Appendf(nil, kubeconfig, c.api.URL, base64.StdEncoding.EncodeToString(c.ca.PEM()), token), 0o600); err != nil {
		return nil, err
	}
	// Use a dedicated address, so that no outgoing connection takes the port in the meantime.
	probe, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.2:0")
	if err != nil {
		return nil, err
	}
	address := probe.Addr().(*net.TCPAddr)
	if err := probe.Close(); err != nil {
		return nil, err
	}
	s := &server{
		cmd: exec.CommandContext(ctx, command[0], command[1:]...),
		url: "https://" + address.String(),
		// HTTP/2 and an unverified certificate, like the aggregation layer.
		client: &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: true, DisableCompression: true}},
	}
	s.cmd.Args = append(s.cmd.Args,
		"--kubeconfig="+config, "--authentication-kubeconfig="+config, "--authorization-kubeconfig="+config, "--authentication-skip-lookup",
		"--bind-address="+address.IP.String(), fmt.Sprint("--secure-port=", address.Port), "--cert-dir="+dir,
		"--kubelet-use-node-status-port", "--kubelet-preferred-address-types=InternalIP",
		"--metric-resolution="+resolution.String(), "--kubelet-request-timeout="+min(resolution*9/10, 10*time.Second).String())
	s.cmd.Stdout, s.cmd.Stderr = log, log
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return s, s.cmd.Start()
}

func (s *server) stop() {
	_ = s.cmd.Process.Kill() // it may have exited
	_ = s.cmd.Wait()         // it was killed
}

func (s *server) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	for {
		_, err := s.get(ctx, query{path: "/readyz"}, io.Discard)
		if err == nil {
			return nil
		}
		if _, gone := s.memory("VmRSS"); gone != nil || !retry.Sleep(ctx, 250*time.Millisecond) {
			return fmt.Errorf("never ready: %w", err)
		}
	}
}

// get copies the undecoded response to body and returns its size.
func (s *server) get(ctx context.Context, q query, body io.Writer) (int64, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url+q.path, nil)
	if err != nil {
		return 0, err
	}
	request.Header.Set("Authorization", "Bearer "+token)
	if q.accept != "" {
		request.Header.Set("Accept", q.accept)
	}
	if q.gzip {
		request.Header.Set("Accept-Encoding", "gzip")
	}
	response, err := s.client.Do(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return 0, fmt.Errorf("GET %s: %s", q.path, response.Status)
	}
	// Hide ReadFrom to read in 32 KiB chunks, like the aggregation layer. Each read is acknowledged
	// to the server.
	return io.Copy(struct{ io.Writer }{body}, response.Body)
}

// profile writes a CPU profile of the next d to a file.
func (s *server) profile(ctx context.Context, file string, d time.Duration) error {
	var body bytes.Buffer
	if _, err := s.get(ctx, query{path: fmt.Sprintf("/debug/pprof/profile?seconds=%.0f", d.Seconds())}, &body); err != nil {
		return err
	}
	return os.WriteFile(file, body.Bytes(), 0o600)
}

// decode gets an object in protobuf.
func (s *server) decode(ctx context.Context, path string, into interface{ Unmarshal([]byte) error }) error {
	var body bytes.Buffer
	if _, err := s.get(ctx, query{path: path, accept: runtime.ContentTypeProtobuf}, &body); err != nil {
		return err
	}
	var envelope runtime.Unknown
	if err := envelope.Unmarshal(bytes.TrimPrefix(body.Bytes(), []byte("k8s\x00"))); err != nil {
		return err
	}
	return into.Unmarshal(envelope.Raw)
}

// cpu reads the process's CPU clock (clock_getcpuclockid(3)); /proc counts only in ticks.
func (s *server) cpu() (time.Duration, error) {
	const scheduledTime = 2
	var t unix.Timespec
	err := unix.ClockGettime(int32(^s.cmd.Process.Pid<<3|scheduledTime), &t)
	return time.Duration(t.Nano()), err
}

// memory returns a field of /proc/PID/status in bytes.
func (s *server) memory(field string) (int64, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.cmd.Process.Pid))
	if err != nil {
		return 0, err
	}
	_, value, ok := strings.Cut(string(status), field+":")
	if !ok {
		return 0, errors.New("the server has exited")
	}
	var kibibytes int64
	_, err = fmt.Sscan(value, &kibibytes)
	return kibibytes << 10, err
}

// takePeak returns the peak resident bytes since the last call; see proc_pid_clear_refs(5).
func (s *server) takePeak() (int64, error) {
	peak, err := s.memory("VmHWM")
	if err != nil {
		return 0, err
	}
	return peak, os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", s.cmd.Process.Pid), []byte("5"), 0)
}

// meanResident returns the mean resident bytes over the next d.
func (s *server) meanResident(ctx context.Context, d time.Duration) (mean int64, err error) {
	const samples = 40
	began := time.Now()
	for i := range samples {
		if !retry.Sleep(ctx, time.Until(began.Add(d/samples*time.Duration(i+1)))) {
			return 0, context.Cause(ctx)
		}
		resident, err := s.memory("VmRSS")
		if err != nil {
			return 0, err
		}
		mean += resident / samples
	}
	return mean, nil
}

// countCorrect verifies the work: a server that drops samples would look cheap.
func (s *server) countCorrect(ctx context.Context) (n int, err error) {
	var list v1beta1.PodMetricsList
	if err := s.decode(ctx, group+"/pods", &list); err != nil {
		return 0, err
	}
	for i := range list.Items {
		for _, c := range list.Items[i].Containers {
			if math.Abs(c.Usage.Cpu().AsApproximateFloat64()/kubeletsim.ContainerCores-1) < 0.001 && c.Usage.Memory().Value() == kubeletsim.ContainerMemory {
				n++
			}
		}
	}
	return n, nil
}
