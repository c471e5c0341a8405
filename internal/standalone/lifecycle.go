package standalone

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/standalone/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect/doctor"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

// compareWith rejects a change of the node's name, and reports the other differences from the last
// start.
func (n *node) compareWith(last nodeconfig.Config) error {
	if err := nodeconfig.CheckName(n.in, last, n.cfg); err != nil {
		return err
	}
	different, err := nodeconfig.Differences(last, n.cfg)
	for _, d := range different {
		n.cfg.Progress("a setting has changed: the last start had " + d)
	}
	if len(different) > 0 {
		n.log.Info("settings changed since the last start", "from", strings.Join(different, "; "))
		n.omittedFlags = n.cfg.Invocation.Omitted(last.Invocation)
	}
	return err
}

// omittedFlagWarnings reports the flags that this start may have lost by accident.
func (n *node) omittedFlagWarnings() []control.Problem {
	var warnings []control.Problem
	for _, flag := range n.omittedFlags {
		if strings.HasPrefix(flag, "--manifest-url=") {
			flag = "--manifest-url" // the value may hold credentials
		}
		warnings = append(warnings, control.Problem{
			Message: "the last start had " + flag + ", and this one does not", Since: n.started,
			Hint: `start the node with that flag again; if the change is intended, "holdfast restart" clears this warning`,
		})
	}
	return warnings
}

// hostWarnings reports the doctor's current warnings and errors.
func (n *node) hostWarnings() []control.Problem {
	var warnings []control.Problem
	for _, f := range doctor.Evaluate(doctor.ReadFiles(inspect.HostConfig(n.cfg), time.Now())) {
		if f.Level == doctor.Warning || f.Level == doctor.Error {
			warnings = append(warnings, control.Problem{Object: "Host", Field: f.ID, Message: f.Found + ": " + f.Why, Hint: f.Remedy})
		}
	}
	return warnings
}

// restartPod restarts a pod. A static pod may also be named as in its manifest.
func (n *node) restartPod(ctx context.Context, namespace, name string) error {
	select {
	case <-n.ready:
	default:
		return errors.New(`the node is not ready: see "holdfast status"`)
	}
	for _, candidate := range []string{name, name + "-" + n.cfg.NodeName} {
		for _, pod := range n.kubelet.Pods() {
			if pod.Namespace == namespace && pod.Name == candidate {
				return n.kubelet.RestartPod(ctx, pod)
			}
		}
	}
	return fmt.Errorf(`no such pod on node %s: "holdfast status" lists them`, n.cfg.NodeName)
}
