package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/bench/procfs"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// stepTimeout bounds a start or a burst; it is far above anything measured.
	stepTimeout = 3 * time.Minute
	// pollInterval is the interval for conditions that cannot be watched.
	pollInterval = 20 * time.Millisecond
	// burstTail is how long host CPU is still counted after a burst, for deferred work.
	burstTail = time.Second

	demoImage          = "holdfast.local/demo:latest"
	demoPort, hostPort = 8080, 8000
	// workload is the component of the pods' own processes.
	workload = "workload"
	// agent is the component of Holdfast's main process.
	agent = "agent"
	// shims is the component of the processes that wait for containers.
	shims = "shims"
)

// A contender runs pods on an isolated host. It is never stopped: it ends with the host.
type contender interface {
	// start returns once the contender has the demo image and accepts pods. It uses ctx for its
	// processes, and reports their exit to fail.
	start(ctx context.Context, fail context.CancelCauseFunc) error
	// run creates pods at once, and returns when it reports all as running.
	run(ctx context.Context, pods []*v1.Pod) error
	// addresses returns the IP addresses of the pods of the last call to run.
	addresses(ctx context.Context, pods []*v1.Pod) ([]string, error)
}

// An apiContender has a Kubernetes API.
type apiContender interface {
	addCRD(ctx context.Context, crd *apiextensionsv1.CustomResourceDefinition) error
	apply(ctx context.Context, holdfast string) error
	rollOut(ctx context.Context, revision int) error
	startJobs(ctx context.Context, names []string) error
	endJob(ctx context.Context, name string, pause time.Duration) (exit, error)
}

// work runs a job on the isolated host, and prints its result.
func work(ctx context.Context, encoded string) error {
	if os.Getppid() != 1 {
		return fmt.Errorf("%s is for internal use: unset it", jobVariable)
	}
	var j job
	if err := json.Unmarshal([]byte(encoded), &j); err != nil {
		return fmt.Errorf("decode %s: %w", jobVariable, err)
	}
	c, err := prepare(ctx, j)
	if err != nil {
		return fmt.Errorf("prepare %s: %w", j.Contender, err)
	}

	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	m := meter{job: j, contender: c}
	measure := map[phase]func(context.Context, context.CancelCauseFunc) error{
		phaseStart: m.coldStart, phaseGrow: m.grow, phaseExits: m.exits, phaseCRDs: m.withCRDs, phaseAge: m.age, phaseCrun: m.withCrun,
	}[j.Phase]
	if err := measure(ctx, fail); err != nil {
		err = fmt.Errorf("%s: %w", m.step, cmp.Or(context.Cause(ctx), err))
		fmt.Fprintf(os.Stderr, "%s FAILED: %v\n%s", j.Contender, err, logTails())
		m.Failures = append(m.Failures, err.Error())
	}
	return json.NewEncoder(os.Stdout).Encode(m.result)
}

// prepare does the untimed work of an installation: it writes a contender's configuration and
// image archives.
func prepare(ctx context.Context, j job) (contender, error) {
	switch j.Contender {
	case "holdfast":
		return newHoldfast(j)
	case "upstream", noCollector:
		return newUpstream(ctx, j)
	default:
		return podman{}, exportDemo(ctx, j.Holdfast)
	}
}

// A meter measures one contender.
type meter struct {
	result
	job       job
	contender contender
	step      string // what is being measured
}

func (m *meter) begin(format string, args ...any) {
	m.step = fmt.Sprintf(format, args...)
	fmt.Fprintf(os.Stderr, "%s %s: %s\n", time.Now().Format(time.TimeOnly), m.job.Contender, m.step)
}

// start starts the contender, whose processes outlive the timeout.
func (m *meter) start(ctx context.Context, fail context.CancelCauseFunc) error {
	timer := time.AfterFunc(stepTimeout, func() { fail(fmt.Errorf("not ready after %v", stepTimeout)) })
	defer timer.Stop()
	return m.contender.start(ctx, fail)
}

func (m *meter) coldStart(ctx context.Context, fail context.CancelCauseFunc) error {
	m.begin("cold start")
	began := time.Now()
	if err := m.start(ctx, fail); err != nil {
		return err
	}
	ready := time.Since(began)

	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	pod := newPod(0)
	pod.Spec.Containers[0].Ports = []v1.ContainerPort{{ContainerPort: demoPort, HostPort: hostPort}}
	// A pod may respond before it is reported as running.
	done := make(chan error, 1)
	go func() {
		err := m.contender.run(ctx, []*v1.Pod{pod})
		if err != nil {
			cancel()
		}
		done <- err
	}()
	err := awaitResponse(ctx, hostAddress, hostPort)
	response := time.Since(began)
	if err := errors.Join(<-done, err); err != nil {
		return err
	}
	m.Starts = append(m.Starts, coldStart{Ready: ready, Response: response})
	return nil
}

// grow fills a node in bursts, and samples it at each size. It stops at the first failure.
func (m *meter) grow(ctx context.Context, fail context.CancelCauseFunc) error {
	m.begin("start")
	if err := m.start(ctx, fail); err != nil {
		return err
	}
	pods := 0
	for _, size := range m.job.Method.Sizes {
		m.begin("%d pods", size)
		for pods < size {
			next := min(pods+burstSize, size)
			b, err := m.burst(ctx, pods, next)
			if err != nil {
				return err
			}
			m.Bursts, pods = append(m.Bursts, b), next
		}
		s, err := m.sample(ctx, size)
		if err != nil {
			return err
		}
		m.Samples = append(m.Samples, s)
	}
	return nil
}

// withCrun fills a node in bursts, with crun as its default runtime handler.
func (m *meter) withCrun(ctx context.Context, fail context.CancelCauseFunc) error {
	m.begin("bursts with crun")
	if err := m.start(ctx, fail); err != nil {
		return err
	}
	// The first pods also start what all pods share.
	if _, err := m.burst(ctx, 0, defaultMaxPods%burstSize); err != nil {
		return err
	}
	if !retry.Sleep(ctx, m.job.Method.Settle) {
		return ctx.Err()
	}
	for pods := defaultMaxPods % burstSize; pods < defaultMaxPods; pods += burstSize {
		b, err := m.burst(ctx, pods, pods+burstSize)
		if err != nil {
			return err
		}
		m.CrunBursts = append(m.CrunBursts, b)
	}
	return nil
}

// burst times the start of more pods, and then checks that each responds.
func (m *meter) burst(ctx context.Context, from, to int) (burst, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	var pods []*v1.Pod
	for i := from; i < to; i++ {
		pods = append(pods, newPod(i))
	}
	before, err := foreignCPU()
	if err != nil {
		return burst{}, err
	}
	began := time.Now()
	if err := m.contender.run(ctx, pods); err != nil {
		return burst{}, err
	}
	took := time.Since(began)
	if !retry.Sleep(ctx, burstTail) {
		return burst{}, ctx.Err()
	}
	after, err := foreignCPU()
	if err != nil {
		return burst{}, err
	}
	addresses, err := m.contender.addresses(ctx, pods)
	if err != nil {
		return burst{}, err
	}
	for _, address := range addresses {
		if err := awaitResponse(ctx, address, demoPort); err != nil {
			return burst{}, err
		}
	}
	return burst{From: from, To: to, Took: took, HostCPU: after - before}, nil
}

// foreignCPU returns the CPU time of the whole host, except that of this process.
func foreignCPU() (time.Duration, error) {
	host, errHost := procfs.HostCPU()
	self, errSelf := procfs.ReadUsage(os.Getpid())
	return host - self.CPU, errors.Join(errHost, errSelf)
}

// sample lets the node settle, and reads its usage. It does not count disk writes, which so soon after a
// start would be those that the start has deferred. bench/idle measures the lasting writes.
func (m *meter) sample(ctx context.Context, pods int) (sample, error) {
	read := func(delay time.Duration) (map[string]usage, error) {
		if !retry.Sleep(ctx, delay) {
			return nil, ctx.Err()
		}
		processes, err := procfs.Processes()
		return components(processes, os.Getpid()), err
	}
	s := sample{Pods: pods}
	before, err := read(m.job.Method.Settle)
	after := before
	if err == nil && slices.Contains(m.job.Method.IdleAt, pods) {
		s.Idle = m.job.Method.Idle
		after, err = read(s.Idle)
	}
	if err != nil {
		return s, err
	}
	s.Components = since(before, after)
	if running := s.Components[workload].Processes; running != pods {
		return s, fmt.Errorf("%d of %d containers are running", running, pods)
	}
	return s, nil
}

// components groups the processes of an isolated host. Of its first process and of self, only the
// CPU time of reaped children belongs to the contender.
func components(processes []procfs.Process, self int) map[string]usage {
	groups := map[string]usage{}
	for _, p := range processes {
		name, u := component(p.Name), usage{1, p.Anon + p.PageTables, p.CPU + p.ChildCPU}
		if p.PID == 1 || p.PID == self {
			name, u = "exited", usage{CPU: p.ChildCPU}
		}
		groups[name] = groups[name].plus(u)
	}
	return groups
}

// component returns the group of a process. An unknown process is a group of its own.
func component(process string) string {
	switch {
	case process == "demo":
		return workload
	case process == "holdfast":
		return agent
	case process == "conmon", strings.HasPrefix(process, "containerd-shim"):
		return shims
	case process == "catatonit", strings.HasSuffix(process, "pause"):
		return "pause"
	case strings.HasSuffix(process, "-dns"):
		return "DNS"
	default:
		return process
	}
}

// since returns the memory of after, with the CPU time since before.
func since(before, after map[string]usage) map[string]usage {
	delta := map[string]usage{}
	for name, u := range before {
		// The counters of a group that has exited have moved to its parent.
		delta[name] = usage{CPU: -u.CPU}
	}
	for name, u := range after {
		if delta[name] = delta[name].plus(u); delta[name] == (usage{}) {
			delete(delta, name)
		}
	}
	return delta
}

// newPod returns a pod that serves HTTP until it is stopped.
func newPod(index int) *v1.Pod {
	return &v1.Pod{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
		ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("pod-", index)},
		Spec: v1.PodSpec{
			Containers: []v1.Container{{Name: "main", Image: demoImage, ImagePullPolicy: v1.PullNever, Args: []string{"serve"}}},
		},
	}
}

// awaitResponse polls the demo server until it responds.
func awaitResponse(ctx context.Context, host string, port int) error {
	// A connection that precedes the port's DNAT rule may hang, so attempts are short.
	client := http.Client{Timeout: 100 * time.Millisecond, Transport: &http.Transport{DisableKeepAlives: true}}
	url := "http://" + net.JoinHostPort(host, strconv.Itoa(port)) + "/healthz"
	return poll(ctx, func() error {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
		if err != nil {
			return err
		}
		response, err := client.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("GET %s: %s", url, response.Status)
		}
		return nil
	})
}

// poll repeats an attempt until it succeeds or ctx is done.
func poll(ctx context.Context, attempt func() error) error {
	for {
		err := attempt()
		if err == nil {
			return nil
		}
		if !retry.Sleep(ctx, pollInterval) {
			return fmt.Errorf("%w; last error: %w", context.Cause(ctx), err)
		}
	}
}
