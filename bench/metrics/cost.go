package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-dev/holdfast/bench/page"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// Measuring begins one period and settleTime after the last server is ready. A server needs two
// Summaries, a minute apart, to find that volumes are steady.
const settleTime = time.Minute + 5*time.Second

// A scenario is a server in a cluster of its own, and what it costs a minute.
type scenario struct {
	name     string // for -cases
	program  string
	flags    []string
	kubelets kubeletKind
	reader   bool // a client lists all volumes once a minute
	follower bool // a client watches all that discovery advertises
	upstream bool // the program is upstream's
	baseline bool // the program is an earlier binary of Holdfast's

	cluster *cluster
	counters
	resident         int64         // the mean, in bytes
	peak             int64         // the most resident bytes from the start to the end of the measurement
	correct, volumes int           // served at the end
	untilServed      time.Duration // for a new pod
}

// counters are cumulative, until measure converts them to rates a minute.
type counters struct{ cpu, kubeletBytes, watchBytes, plainWatchBytes, replaced, connections float64 }

// measureCosts runs all scenarios at once, so that they see the same host. A small host cannot simulate several
// large clusters, so those run one after the other.
func measureCosts(ctx context.Context, o *options, nodes int, log *slog.Logger) ([]*scenario, error) {
	all, err := scenarios(o)
	if err != nil {
		return nil, err
	}
	if !o.large {
		return all, measureTogether(ctx, o, nodes, all, log)
	}
	for _, s := range all {
		if err := measureTogether(ctx, o, nodes, []*scenario{s}, log.With("name", s.name)); err != nil {
			return nil, err
		}
		s.cluster = nil // frees its memory for the next
	}
	return all, nil
}

func measureTogether(ctx context.Context, o *options, nodes int, all []*scenario, log *slog.Logger) (err error) {
	log.Info("starting kubelets")
	for _, s := range all {
		if s.cluster, err = startCluster(ctx, nodes, s.kubelets); err != nil {
			return err
		}
		defer s.cluster.close()
	}
	log.Info("starting servers", "duration", time.Duration(2+o.rounds)*o.resolution+settleTime)
	var starting sync.WaitGroup
	starting.Add(len(all))
	running, ctx := errgroup.WithContext(ctx)
	for _, s := range all {
		running.Go(func() error {
			started := sync.OnceFunc(starting.Done)
			defer started()
			return withServer(ctx, s.cluster, o.resolution, append([]string{s.program}, s.flags...), func(server *server) error {
				return s.run(ctx, server, o, func(ctx context.Context) {
					started()
					starting.Wait()
					retry.Sleep(ctx, o.resolution+settleTime)
				})
			})
		})
	}
	return running.Wait()
}

// run starts the churn once the server is ready, and measures when settle returns.
func (s *scenario) run(ctx context.Context, server *server, o *options, settle func(context.Context)) (err error) {
	if err := server.awaitReady(ctx); err != nil {
		return err
	}
	var clients sync.WaitGroup
	defer clients.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	clients.Go(func() { s.cluster.churn(ctx) })
	if s.reader {
		clients.Go(func() { cancel(readVolumes(ctx, server)) })
	}
	if s.follower {
		clients.Go(func() { cancel(followDiscovery(ctx, server)) })
	}
	settle(ctx)
	if err := s.measure(ctx, server, time.Duration(o.rounds)*o.resolution); err != nil {
		return err
	}
	if o.profile != "" && (s.name == "default" || s.name == "reader") {
		file := o.profile
		if s.reader {
			file += ".reader"
		}
		if err := server.profile(ctx, file, time.Duration(o.rounds)*o.resolution); err != nil {
			return err
		}
	}
	if s.untilServed, err = timeUntilServed(ctx, s.cluster, server, o.resolution); err != nil {
		return err
	}
	if s.correct, err = server.countCorrect(ctx); err != nil || s.upstream {
		return err
	}
	s.volumes, err = countVolumes(ctx, server)
	return err
}

// countVolumes returns the length of a list of all volumes. The first such list waits for a list of all pods,
// and fails if that is slow, so it is retried.
func countVolumes(ctx context.Context, server *server) (int, error) {
	const attempts = 4
	var err error
	for range attempts {
		var body bytes.Buffer
		if _, err = server.get(ctx, volumesQuery, &body); err == nil {
			var list struct{ Items []struct{} }
			err = json.Unmarshal(body.Bytes(), &list)
			return len(list.Items), err
		}
	}
	return 0, err
}

var volumesQuery = query{path: v1alpha1.Path + "/" + v1alpha1.Volumes}

// readVolumes lists all volumes once a minute, until that fails or ctx is done.
func readVolumes(ctx context.Context, server *server) error {
	for {
		if _, err := server.get(ctx, volumesQuery, io.Discard); err != nil || !retry.Sleep(ctx, time.Minute) {
			return err
		}
	}
}

func (s *scenario) read(server *server) (counters, error) {
	cpu, err := server.cpu()
	c := counters{
		cpu: float64(cpu), replaced: float64(s.cluster.replaced.Load()),
		watchBytes: float64(s.cluster.podWatch.sent.Load()), plainWatchBytes: float64(s.cluster.podWatch.plain.Load()),
	}
	for _, k := range s.cluster.kubelets {
		c.kubeletBytes += float64(k.BytesSent())
		accepted, _ := k.Connections()
		c.connections += float64(accepted)
	}
	return c, err
}

func (s *scenario) measure(ctx context.Context, server *server, lasts time.Duration) error {
	before, err := s.read(server)
	if err != nil {
		return err
	}
	if s.resident, err = server.meanResident(ctx, lasts); err != nil {
		return err
	}
	if s.peak, err = server.takePeak(); err != nil {
		return err
	}
	after, err := s.read(server)
	minutes := lasts.Minutes()
	s.counters = counters{
		(after.cpu - before.cpu) / minutes, (after.kubeletBytes - before.kubeletBytes) / minutes,
		(after.watchBytes - before.watchBytes) / minutes, (after.plainWatchBytes - before.plainWatchBytes) / minutes,
		(after.replaced - before.replaced) / minutes, (after.connections - before.connections) / minutes,
	}
	return err
}

// costTable shows each cost with its ratio to the first scenario's, and the work that was done for it.
func costTable(nodes int, resolution time.Duration, all []*scenario) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d nodes, scraped every %.0f s; CPU, traffic and replaced pods are per minute.\n\n", nodes, resolution.Seconds())
	b.WriteString("| server | kubelets | volume reader | CPU | resident memory | from kubelets | from the pod watch | the same, uncompressed | pods replaced | new pod served after | volumes served |\n")
	b.WriteString("|---|---|---|--:|--:|--:|--:|--:|--:|--:|--:|\n")
	for _, s := range all {
		cell := func(format func(float64) string, value, base float64) string {
			if s == all[0] {
				return format(value)
			}
			return fmt.Sprintf("%s (%.2f)", format(value), value/base)
		}
		base := all[0]
		fmt.Fprintf(&b, "| %s | %s | %s | %s | %s | %s | %s | %s | %.0f | %s | %d |\n", s.label(), s.kubelets, yesOrNo(s.reader),
			cell(duration, s.cpu, base.cpu), cell(size, float64(s.resident), float64(base.resident)),
			cell(size, s.kubeletBytes, base.kubeletBytes), cell(size, s.watchBytes, base.watchBytes),
			cell(size, s.plainWatchBytes, base.plainWatchBytes), s.replaced,
			cell(duration, float64(s.untilServed), float64(base.untilServed)), s.volumes)
	}
	return b.String()
}

// sizingTable shows the resources that each server has needed for 1,000 pods, from which its requests follow.
func sizingTable(nodes int, all []*scenario) string {
	var b strings.Builder
	b.WriteString("| server | volume reader | CPU per 1000 pods | peak memory per 1000 pods |\n|---|---|--:|--:|\n")
	thousands := float64(nodes*podsPerNode) / 1000
	for _, s := range all {
		millicores := 1000 * s.cpu / float64(time.Minute)
		fmt.Fprintf(&b, "| %s | %s | %.2fm | %.1f MiB |\n", s.label(), yesOrNo(s.reader), millicores/thousands, float64(s.peak)/(1<<20)/thousands)
	}
	return b.String()
}

// label names a scenario's server in a table.
func (s *scenario) label() string {
	label := "Holdfast"
	if s.upstream {
		label = "upstream"
	}
	for _, flag := range s.flags {
		label += " `" + flag + "`"
	}
	if s.follower {
		label += " with a GitOps client"
	}
	if s.baseline {
		label += " (baseline)"
	}
	return label
}

func yesOrNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

// systemRows returns the row in the table of the five systems, if both of its cases have run.
func systemRows(nodes int, all []*scenario) []page.Row {
	byName := map[string]*scenario{}
	for _, s := range all {
		byName[s.name] = s
	}
	ours, upstream := byName["default"], byName["upstream"]
	if ours == nil || upstream == nil {
		return nil
	}
	return []page.Row{{
		System: page.MetricsServer, Measure: "CPU per minute / resident memory", Setting: fmt.Sprintf("%d nodes, %d pods", nodes, nodes*podsPerNode),
		Values: []page.Value{
			{Unit: "s", Holdfast: ours.cpu / 1e9, Reference: upstream.cpu / 1e9},
			{Unit: "MB", Holdfast: float64(ours.resident) / 1e6, Reference: float64(upstream.resident) / 1e6},
		},
	}}
}

// validateCosts returns an error if a server did not do the work whose cost was measured.
func validateCosts(nodes int, all []*scenario) error {
	if slices.ContainsFunc(all, func(s *scenario) bool { return s.connections > float64(nodes)/100 }) {
		return errors.New("scrapes timed out and reconnected, so the host was too busy for the simulated kubelets")
	}
	// Up to a fifth of the pods is too new to be served.
	if slices.ContainsFunc(all, func(s *scenario) bool { return s.correct < nodes*podsPerNode*len(simulatedPod(0, 0, 0).Containers)*3/4 }) {
		return errors.New("a server lacked the usage of more than a quarter of the containers")
	}
	return nil
}
