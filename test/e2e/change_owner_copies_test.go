//go:build full

package e2e

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// These steps of TestOwner would give a database a second writer.

// databases returns the applications that store data.
func (o *owner) databases() (apps []*ownerApp) {
	for _, a := range o.apps {
		if a.client != nil {
			apps = append(apps, a)
		}
	}
	return apps
}

// addReplicas gives each database a second replica, and then edits it.
func (o *owner) addReplicas() {
	for _, note := range []string{o.next(), o.next()} {
		for _, a := range o.databases() {
			a.Replicas = 2
			a.Note = note
			a.rolledBack = false
			o.writeValues(a, a.appValues)
		}
		for _, a := range o.databases() {
			awaitWriters(o.node, a.Label, 1, "Value:"+note)
			o.awaitProblem(health.DataInUse, a.Deployment)
			o.verifyRecords(a)
		}
	}
	o.edit(func(a *ownerApp) { a.Replicas = 0 })
}

// copyDatabase copies the file of a database, and renames all but its volume. It returns the copy.
func (o *owner) copyDatabase(a *ownerApp) *ownerApp {
	second := *a
	second.Name = a.Name + "-" + o.next()
	second.Deployment = second.Name
	second.Label = second.Name
	second.file = second.Name + ".yaml"
	second.chart = strings.Replace(a.chart, "name: "+a.Name, "name: "+second.Name, 1)
	if a.HostPath == "" {
		second.ForeignClaim = a.Name
		second.Port += 1000
	}
	o.writeValues(&second, second.appValues)
	return &second
}

// awaitCopy waits until the pod of a copy waits for its original.
func (o *owner) awaitCopy(second, original *ownerApp) {
	o.t.Helper()
	awaitWriters(o.node, second.Label, 0)
	o.wantOutput(o.awaitProblem(health.DataInUse, second.Deployment).Message, "Deployment default/"+original.Deployment)
}

// renameByCopy copies the file of the database on a host directory, and removes the original only later.
func (o *owner) renameByCopy() {
	for _, a := range o.databases() {
		if a.HostPath == "" {
			continue
		}
		second := o.copyDatabase(a)
		o.awaitCopy(second, a)
		o.holdfast("restart")
		o.awaitCopy(second, a)

		testkit.Must(o.t, os.Remove(filepath.Join(o.root, "manifests", a.file)))
		a.appValues = second.appValues
		a.file = second.file
		a.chart = second.chart
		clear(a.revisions) // It may count as a new application.
		a.rolledBack = false
	}
}

// copyOnRestoredNode copies the databases on claims, restores the node's state with those copies, and then scales
// all databases. The volumes stay as they are.
func (o *owner) copyOnRestoredNode() {
	copies := map[*ownerApp]*ownerApp{}
	for _, a := range o.databases() {
		if a.HostPath == "" {
			copies[a] = o.copyDatabase(a)
		}
	}
	awaitCopies := func() {
		for a, second := range copies {
			o.awaitCopy(second, a)
		}
	}
	awaitCopies()

	file := filepath.Join(o.t.TempDir(), "node.tar.gz")
	o.holdfast("backup", file)
	o.expectNewContainers()
	o.holdfast("down")
	o.startAsPrinted(o.holdfast("restore", file))
	awaitCopies()
	for a, second := range copies {
		o.verifyRecords(a)
		testkit.Must(o.t, os.Remove(filepath.Join(o.root, "manifests", second.file)))
	}
	o.verify()
	o.addReplicas()
}
