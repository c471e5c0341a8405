package main

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-dev/holdfast/bench/podlife"
	"github.com/holdfast-dev/holdfast/bench/procfs"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

const fewApplications, manyApplications = 20, 200

// applicationYAML returns a Service and a Deployment.
func applicationYAML(name string, replicas, version int) string {
	return fmt.Sprintf(`---
{apiVersion: v1, kind: Service, metadata: {name: %[1]s}, spec: {selector: {app: %[1]s}, ports: [{port: 8080}]}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: %[1]s}, spec: {replicas: %[2]d, selector: {matchLabels: {app: %[1]s}},
  template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: c, image: "holdfast.local/demo:latest",
  imagePullPolicy: IfNotPresent, args: [serve], env: [{name: VERSION, value: v%[3]d}]}]}}}}
`, name, replicas, version)
}

// editCosts returns a table of what an edit costs the agent among few and among many applications.
func editCosts(ctx context.Context, o options) (string, error) {
	machine, err := procfs.ReadMachine(runtime.NumCPU())
	if err != nil {
		return "", err
	}
	few, err := editCost(ctx, o, fewApplications)
	if err != nil {
		return "", err
	}
	many, err := editCost(ctx, o, manyApplications)
	if err != nil {
		return "", err
	}
	return editTable(machine, few, many), nil
}

// editCost returns the agent's CPU for each edit of an application with one pod. The other applications have no
// replicas, because a node could not run 200 pods.
func editCost(ctx context.Context, o options, applications int) (costs podlife.Series, err error) {
	var m costMeter
	if m.node, err = newNode(o.bin); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, m.node.remove(ctx)) }()
	for i := 1; i < applications; i++ {
		name := fmt.Sprint("app", i)
		if err := m.node.write(name+".yaml", applicationYAML(name, 0, 1)); err != nil {
			return nil, err
		}
	}
	if m.client, err = m.node.startReady(ctx); err != nil {
		return nil, err
	}
	if _, err := m.edit(ctx, 1); err != nil {
		return nil, err
	}
	if err := m.settle(ctx); err != nil {
		return nil, err
	}

	for i := range o.edits {
		var profiler errgroup.Group
		if o.profile != "" && applications == manyApplications && i == o.edits-1 {
			profiler.Go(func() error { return m.writeProfile(ctx, o.profile) })
		}
		cost, err := m.edit(ctx, i+2)
		if err := errors.Join(err, profiler.Wait()); err != nil {
			return nil, err
		}
		say("%d applications: %d ms of CPU", applications, cost.Milliseconds())
		costs = append(costs, cost)
	}
	return costs, nil
}

// edit writes a revision of the application web, and returns the agent's CPU until all applications are good.
func (m costMeter) edit(ctx context.Context, revision int) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	in, errOpen := instance.Open(m.node.root)
	before, errUsage := procfs.ReadUsage(m.node.cmd.Process.Pid)
	if err := errors.Join(errOpen, errUsage); err != nil {
		return 0, err
	}
	if err := m.node.write("web.yaml", applicationYAML("web", 1, revision)); err != nil {
		return 0, err
	}

	isEdited := func(app control.Application) bool { return app.Name == "web" && app.Revision == revision }
	isChanging := func(app control.Application) bool { return app.State != "Good" }
	// A watch is also how "holdfast wait" follows an edit.
	client := control.NewClient(in.ControlSocket())
	for apps := (control.ApplicationList{}); !slices.ContainsFunc(apps.Items, isEdited) || slices.ContainsFunc(apps.Items, isChanging); {
		var err error
		if apps, err = client.WatchApplications(ctx, apps.Version); err != nil {
			return 0, fmt.Errorf("wait until revision %d is good: %w\n%s", revision, err, m.node.log.String())
		}
	}
	after, err := procfs.ReadUsage(m.node.cmd.Process.Pid)
	return after.CPU - before.CPU, err
}

// editTable formats the costs of edits as Markdown.
func editTable(m procfs.Machine, few, many podlife.Series) string {
	a, b := few.Quantile(0.5).Seconds(), many.Quantile(0.5).Seconds()
	return fmt.Sprintf("%s, %d cores; Linux %s; load before the run %s. Medians of %d edits. Repeat with `bench/run edits`.\n\n", m.CPU, m.Cores, m.Kernel, m.Load, len(few)) +
		fmt.Sprintf("| the agent's CPU | among %d applications | among %d | ratio |\n|---|--:|--:|--:|\n", manyApplications, fewApplications) +
		fmt.Sprintf("| one edit, until its revision is good | %.2f s | %.2f s | %.2f |\n", b, a, b/a)
}
