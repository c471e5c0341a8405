package e2e

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// verify waits until every application serves its expected version. It then checks that no acknowledged write
// is lost, and that "holdfast status" describes what serves.
func (o *owner) verify() {
	o.t.Helper()
	for _, a := range o.apps {
		o.poll(a.Name+" serves the expected version", func() error { return o.checkServing(a) })
		if a.client != nil {
			o.verifyRecords(a)
		}
	}

	var report control.Report
	o.poll("status describes what serves", func() error {
		report = o.report()
		return o.checkReport(report)
	})
	for _, a := range o.apps {
		revision := a.findIn(report.Applications).Revision
		serves := fmt.Sprintf("setting %s, note %s, build %s", a.Setting, a.Note, a.build)
		if served, ok := a.revisions[revision]; ok && served != serves {
			o.t.Fatalf("%s serves %s, but status shows revision %d, which had %s", a.Name, serves, revision, served)
		}
		a.revisions[revision] = serves
	}
}

// poll is like eventually, with a longer interval for checks that start processes.
func (o *owner) poll(what string, check func() error) {
	o.t.Helper()
	o.eventually(what, func() error {
		err := check()
		if err != nil {
			time.Sleep(400 * time.Millisecond)
		}
		return err
	})
}

// findIn returns the application's entry, or the zero value. Its name follows that of its file.
func (a *ownerApp) findIn(apps []control.Application) control.Application {
	for _, app := range apps {
		if slices.ContainsFunc(app.Services, func(service health.Object) bool { return service.Name == a.Name }) {
			return app
		}
	}
	return control.Application{}
}

// stateOf returns the node's view of an application, which takes all edits so far into account.
func (o *owner) stateOf(a *ownerApp) (app control.Application) {
	o.t.Helper()
	o.poll("the node lists "+a.Name, func() error {
		apps, err := control.NewClient(o.openInstance().ControlSocket()).Applications(o.t.Context())
		if app = a.findIn(apps); err == nil && app.Name == "" {
			return fmt.Errorf("got only %+v", apps)
		}
		return err
	})
	return app
}

func (o *owner) nameOf(a *ownerApp) string {
	o.t.Helper()
	return o.stateOf(a).Name
}

// checkServing returns nil if the application has one pod, which runs the expected version and is reachable.
func (o *owner) checkServing(a *ownerApp) error {
	o.t.Helper()
	pods, err := o.podsOf("default", "app="+a.Label)
	if err != nil {
		return err
	}
	if len(pods) != 1 {
		return fmt.Errorf("it has %d pods", len(pods))
	}
	pod := pods[0]
	statuses := pod.Status.ContainerStatuses
	switch {
	case len(statuses) == 0 || !statuses[0].Ready:
		return fmt.Errorf("pod %s is not ready: %+v", pod.Name, statuses)
	case pod.DeletionTimestamp != nil || statuses[0].ContainerID == a.replaced:
		return fmt.Errorf("pod %s still has the old container", pod.Name)
	}

	state := o.stateOf(a) // first, so that the response cannot be older than the state
	setting, err := a.querySetting()
	if err != nil {
		return err
	}
	if _, err := strconv.Atoi(setting); err != nil {
		return fmt.Errorf("it responds with %q", setting)
	}
	if setting != a.Setting {
		if state.State == "Good" && !state.Pending {
			o.t.Fatalf("%s is Good, but serves the setting %s instead of %s", a.Name, setting, a.Setting)
		}
		return fmt.Errorf("it is %s, and serves the setting %s instead of %s", state.State, setting, a.Setting)
	}

	got, err := o.tryKubectl("", "exec", pod.Name, "--", "sh", "-c", "echo note $NOTE, build $BUILD")
	if want := fmt.Sprintf("note %s, build %s\n", a.Note, a.build); err != nil || got != want {
		return fmt.Errorf("pod %s has %q, want %q", pod.Name, got, want)
	}
	a.container = statuses[0].ContainerID
	return nil
}

// verifyRecords checks that the database accepts writes, and has all that it has ever acknowledged.
func (o *owner) verifyRecords(a *ownerApp) {
	o.t.Helper()
	before := len(a.client.acknowledged())
	o.eventually(a.Name+" accepts writes", func() error {
		if len(a.client.acknowledged()) == before {
			return errors.New("no write is acknowledged")
		}
		return nil
	})

	var lost []int
	o.poll(a.Name+" lists its records", func() (err error) {
		lost, err = a.client.lost(o.t.Context())
		return err
	})
	if len(lost) > 0 {
		o.t.Fatalf("%s has lost %d of %d acknowledged writes, from record %d to %d", a.Name, len(lost), len(a.client.acknowledged()), lost[0], lost[len(lost)-1])
	}
}

// checkReport returns nil if the report agrees with the applications, all of which serve.
func (o *owner) checkReport(report control.Report) error {
	for _, a := range o.apps {
		app := a.findIn(report.Applications)
		states := []string{"Good", "OnTrial"}
		if a.rolledBack {
			states = []string{"RolledBack"}
		}
		if !slices.Contains(states, app.State) {
			return fmt.Errorf("%s is %s (%s), want one of %v", a.Name, app.State, app.Message, states)
		}

		image := a.Repository + ":" + a.Tag + "@" + a.digests[a.build]
		isApplied := func(r control.Revision) bool { return r.Number == app.Revision && slices.Contains(r.Images, image) }
		if !slices.ContainsFunc(app.History, isApplied) {
			return fmt.Errorf("%s runs %s, but is at revision %d of %+v", a.Name, image, app.Revision, app.History)
		}
	}
	for _, p := range report.Problems {
		explains := func(a *ownerApp) bool { return a.rolledBack && strings.HasSuffix(p.File, a.file) }
		if p.Code != health.RolledBack || !slices.ContainsFunc(o.apps, explains) {
			return fmt.Errorf("every application serves, but there is the error %s: %s", p.Code, p)
		}
	}
	return nil
}
