package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"golang.org/x/sync/errgroup"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/bench/podlife"
	"github.com/holdfast-dev/holdfast/bench/procfs"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// burstPods is the number of pods that start at once.
	burstPods = 25
	// burstTail is how long work still counts after the last pod is Ready.
	burstTail = 3 * time.Second
	// A new node builds its OpenAPI documents soon after its start. It has settled once settleTime has
	// passed and its agent uses less than quietCPU in quietPeriod.
	settleTime            = 6 * time.Second
	quietPeriod, quietCPU = 2 * time.Second, 30 * time.Millisecond
	// profileTime is the length of the CPU profile of a burst.
	profileTime = 30 * time.Second
	// minCallsPerPod leaves out of the table the requests that pods do not cause.
	minCallsPerPod = 0.5

	kubeletPath = "/api/v1/nodes/" + name + "/proxy"
)

// A startCost is what the starts of pods have cost the agents of one binary.
type startCost struct {
	bin, version string
	cpu          podlife.Series     // per pod, of each burst
	calls        map[string]float64 // API requests and CRI calls of all bursts, by kind
}

// A costMeter starts pods on one node.
type costMeter struct {
	node   *node
	client *kubernetes.Clientset
}

// startCosts returns a table of what a pod's start costs the agents of o.bin and o.baseline. Each burst has
// a new node. The binaries take turns, so that other load on the host affects both alike.
func startCosts(ctx context.Context, o options) (string, error) {
	machine, err := procfs.ReadMachine(runtime.NumCPU())
	if err != nil {
		return "", err
	}
	current, baseline := &startCost{bin: o.bin}, &startCost{bin: o.baseline}
	turns := []*startCost{current, baseline}
	for _, c := range turns {
		c.calls = map[string]float64{}
		if c.version, err = versionOf(ctx, c.bin); err != nil {
			return "", err
		}
	}

	for range o.bursts {
		for _, c := range turns {
			if err := onNewNode(ctx, c.bin, func(m costMeter) error { return m.measure(ctx, c) }); err != nil {
				return "", err
			}
		}
		slices.Reverse(turns)
	}
	if o.profile != "" {
		if err := onNewNode(ctx, o.bin, func(m costMeter) error { return m.profile(ctx, o.profile) }); err != nil {
			return "", err
		}
	}
	return costTable(machine, current, baseline), nil
}

// onNewNode calls use with a node that has settled after its first pods, which also start what all pods share.
func onNewNode(ctx context.Context, bin string, use func(costMeter) error) (err error) {
	var m costMeter
	if m.node, err = newNode(bin); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, m.node.remove(ctx)) }()
	if m.client, err = m.node.startReady(ctx); err != nil {
		return err
	}
	if err := m.burst(ctx, "first", warmUp); err != nil {
		return err
	}
	if err := m.settle(ctx); err != nil {
		return err
	}
	return use(m)
}

// settle waits until the agent has finished the work of its own start.
func (m costMeter) settle(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	var last time.Duration
	for wait := settleTime; retry.Sleep(ctx, wait); wait = quietPeriod {
		usage, err := procfs.ReadUsage(m.node.cmd.Process.Pid)
		if err != nil || usage.CPU-last < quietCPU {
			return err
		}
		last = usage.CPU
	}
	return fmt.Errorf("wait until the agent is idle: %w", ctx.Err())
}

// measure adds the cost of one burst to c.
func (m costMeter) measure(ctx context.Context, c *startCost) error {
	callsBefore, errCalls := m.countCalls(ctx)
	before, errUsage := procfs.ReadUsage(m.node.cmd.Process.Pid)
	if err := errors.Join(errCalls, errUsage); err != nil {
		return err
	}

	began := time.Now()
	if err := m.burst(ctx, "burst", burstPods); err != nil {
		return err
	}
	took := time.Since(began)
	if !retry.Sleep(ctx, burstTail) {
		return ctx.Err()
	}

	after, errUsage := procfs.ReadUsage(m.node.cmd.Process.Pid)
	callsAfter, errCalls := m.countCalls(ctx)
	if err := errors.Join(errCalls, errUsage); err != nil {
		return err
	}
	perPod := (after.CPU - before.CPU) / burstPods
	say("%s: %d pods in %.1f s, %d ms of CPU each", c.version, burstPods, took.Seconds(), perPod.Milliseconds())
	c.cpu = append(c.cpu, perPod)
	for kind, count := range callsAfter {
		c.calls[kind] += count - callsBefore[kind]
	}
	return nil
}

// burst creates pods at once, and waits until all are Ready.
func (m costMeter) burst(ctx context.Context, prefix string, count int) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	pods := m.client.CoreV1().Pods(metav1.NamespaceDefault)
	events, err := pods.Watch(ctx, metav1.ListOptions{LabelSelector: "burst=" + prefix})
	if err != nil {
		return err
	}
	defer events.Stop()

	var creates errgroup.Group
	for i := range count {
		creates.Go(func() error {
			var pod v1.Pod
			if err := yaml.UnmarshalStrict([]byte(podYAML(fmt.Sprint(prefix, "-", i))), &pod); err != nil {
				return err
			}
			pod.Labels = map[string]string{"burst": prefix}
			_, err := pods.Create(ctx, &pod, metav1.CreateOptions{})
			return err
		})
	}
	if err := creates.Wait(); err != nil {
		return err
	}

	ready := sets.New[string]()
	err = await(ctx, events, func(e watch.Event) bool {
		if isReady(e) {
			ready.Insert(e.Object.(*v1.Pod).Name)
		}
		return ready.Len() == count
	})
	if err != nil {
		return fmt.Errorf("wait until %d pods are Ready: %w\n%s", count, err, m.node.log.String())
	}
	return nil
}

// profile writes the agent's CPU profile of one burst.
func (m costMeter) profile(ctx context.Context, file string) error {
	var requests errgroup.Group
	requests.Go(func() error { return m.writeProfile(ctx, file) })
	requests.Go(func() error {
		if !retry.Sleep(ctx, time.Second) { // until the profile has begun
			return ctx.Err()
		}
		return m.burst(ctx, "profiled", burstPods)
	})
	return requests.Wait()
}

// writeProfile writes the agent's CPU profile of the next profileTime.
func (m costMeter) writeProfile(ctx context.Context, file string) error {
	seconds := strconv.Itoa(int(profileTime.Seconds()))
	data, err := m.client.RESTClient().Get().AbsPath(kubeletPath, "debug/pprof/profile").Param("seconds", seconds).DoRaw(ctx)
	if err != nil {
		return fmt.Errorf("profile the agent: %w", err)
	}
	return os.WriteFile(file, data, 0o644)
}

// countCalls returns the API requests and the CRI calls since the agent's start, by kind.
func (m costMeter) countCalls(ctx context.Context) (map[string]float64, error) {
	calls := map[string]float64{}
	for _, source := range []struct {
		path, metric string
		kind         func(labels map[string]string) string
	}{
		{"/metrics", "apiserver_request_total", func(l map[string]string) string {
			return "API: " + l["verb"] + " " + strings.Trim(l["resource"]+"/"+l["subresource"], "/")
		}},
		{kubeletPath + "/metrics", "kubelet_runtime_operations_total", func(l map[string]string) string {
			return "CRI: " + l["operation_type"]
		}},
	} {
		text, err := m.client.RESTClient().Get().AbsPath(source.path).DoRaw(ctx)
		if err != nil {
			return nil, fmt.Errorf("get %s: %w", source.path, err)
		}
		parser := expfmt.NewTextParser(model.UTF8Validation)
		families, err := parser.TextToMetricFamilies(bytes.NewReader(text))
		if err != nil {
			return nil, fmt.Errorf("parse %s: %w", source.path, err)
		}

		for _, series := range families[source.metric].GetMetric() {
			labels := map[string]string{}
			for _, pair := range series.GetLabel() {
				labels[pair.GetName()] = pair.GetValue()
			}
			calls[source.kind(labels)] += series.GetCounter().GetValue()
		}
	}
	return calls, nil
}

// costTable formats the costs per pod as Markdown.
func costTable(m procfs.Machine, current, baseline *startCost) string {
	pods := float64(len(current.cpu) * burstPods)
	var b strings.Builder
	fmt.Fprintf(&b, "%s, %d cores; Linux %s; load before the run %s. Medians of the CPU and means of the calls, from %d bursts of %d pods. Repeat with `bench/run start-cost`.\n\n",
		m.CPU, m.Cores, m.Kernel, m.Load, len(current.cpu), burstPods)
	fmt.Fprintf(&b, "| per pod started | %s | %s | ratio |\n|---|--:|--:|--:|\n", current.version, baseline.version)

	millis := func(c *startCost) float64 { return c.cpu.Quantile(0.5).Seconds() * 1000 }
	fmt.Fprintf(&b, "| the agent's CPU | %.0f ms | %.0f ms | %.2f |\n", millis(current), millis(baseline), millis(current)/millis(baseline))

	kinds := maps.Clone(current.calls)
	maps.Copy(kinds, baseline.calls)
	for _, kind := range slices.Sorted(maps.Keys(kinds)) {
		now, before := current.calls[kind]/pods, baseline.calls[kind]/pods
		if max(now, before) >= minCallsPerPod {
			fmt.Fprintf(&b, "| %s | %.1f | %.1f | |\n", kind, now, before)
		}
	}
	return b.String()
}
