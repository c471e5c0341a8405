//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// These steps of TestOwner move the two volumes of a PostgreSQL server to other directories, while its client writes.

// withTwoVolumes runs a further PostgreSQL server during move, which gets a directory for its disks. The server is
// installed in the same way as the first. Its files are in the directory "old", or its database is on a claim.
func (o *owner) withTwoVolumes(onClaim bool, move func(a *ownerApp, disks string)) {
	db := o.apps[slices.IndexFunc(o.apps, func(a *ownerApp) bool { return a.manifest == postgresManifest })]
	name, disks := "shop-"+o.next(), o.t.TempDir()
	a := newOwnerApp(name, db.manifest, db.image, db.TargetPort)
	a.Port += 2000
	a.Repository = o.registryAddress + "/" + name
	a.Uploads = disks + "/old/uploads"
	if !onClaim {
		a.HostPath = disks + "/old/db"
	}
	if db.chart != "" {
		a.chart = o.namedChart(name, name, a.manifest, "values: "+valuesPlaceholder)
	}

	a.client = &dbClient{from: db.client.from, command: slices.Clone(db.client.command), insert: db.client.insert, list: db.client.list}
	address := &a.client.command[len(a.client.command)-1]
	*address = strings.Replace(*address, "port="+strconv.Itoa(db.TargetPort), "port="+strconv.Itoa(a.Port), 1)
	a.querySetting = func() (string, error) { return a.client.query(o.t.Context(), "show max_connections;") }
	stopClient := testkit.Run(o.t, a.client.run)
	defer stopClient()

	others := o.apps
	a.build = o.publish(a)
	o.apps = append(slices.Clone(others), a)
	o.writeValues(a, a.appValues)
	o.verify()

	move(a, disks)

	o.apps = others
	o.remove(a.file)
	o.poll(name+" is removed", func() error {
		if pods, err := o.podsOf("default", "app="+a.Label); err != nil || len(pods) > 0 {
			return errors.Join(err, fmt.Errorf("it has %d pods", len(pods)))
		}
		return nil
	})
	o.kubectl("delete", "pvc", name, "--ignore-not-found")
}

// upload writes a file into the second volume.
func (o *owner) upload(a *ownerApp, name string) {
	o.t.Helper()
	o.kubectl("exec", "deployment/"+a.Deployment, "--", "sh", "-c", "echo precious >/uploads/"+name)
}

// verifyMove checks that the application runs on its new directories, with all records and the named uploads.
func (o *owner) verifyMove(a *ownerApp, uploads ...string) {
	o.t.Helper()
	o.waitForApp(a.Label, a.HostPath, a.Uploads)
	o.verify()
	for _, name := range uploads {
		o.kubectl("exec", "deployment/"+a.Deployment, "--", "sh", "-c", "test -s /uploads/"+name)
	}
}

// moveByCopy edits both volumes, begins to copy while the server runs, and then follows the remedy.
func (o *owner) moveByCopy() {
	o.withTwoVolumes(true, func(a *ownerApp, disks string) {
		name := o.nameOf(a)
		o.upload(a, "early")
		oldUploads := a.Uploads
		a.HostPath, a.Uploads = disks+"/new/db", disks+"/new/uploads"
		o.writeValues(a, a.appValues)
		o.awaitState(name, "Held", "empty hostPath")

		testkit.WriteFile(o.t, a.HostPath+"/PG_VERSION", "unfinished")
		o.mustShell("cp -a " + oldUploads + " " + a.Uploads)
		o.holdfast("restart") // the agent
		o.awaitState(name, "Held", "missing or different")
		o.verifyRecords(a)
		o.upload(a, "late")

		o.copyData(name)
		o.verifyMove(a, "early", "late")
	})
}

// moveByRename moves the directories of the stopped server, and starts it before its file is right.
func (o *owner) moveByRename() {
	o.withTwoVolumes(false, func(a *ownerApp, disks string) {
		name := o.nameOf(a)
		workload := name + "/" + a.Deployment
		o.upload(a, "early")
		o.holdfast("pause", name)
		o.holdfast("stop", workload)
		o.wantOutput(o.holdfast("start", workload), "stays paused")
		o.waitForApp(a.Label)
		o.awaitState(name, "Paused", "")

		o.holdfast("stop", name)
		testkit.Must(o.t, os.Rename(disks+"/old", disks+"/new"))
		o.fails("holdfast start "+workload, "no longer exists")

		a.HostPath, a.Uploads = disks+"/new/db", disks+"/new/uploads"
		content, err := a.render(a.appValues)
		testkit.Must(o.t, err)
		o.write(a.file, strings.Replace(content, "metadata:", "metdata:", 1))
		o.fails("holdfast start "+name, "is not started")
		o.poll("status names the data", func() error {
			out, _ := o.try("status", "-o", "json") // a held application is an error
			return containsAll(out, "since the stop", filepath.Join(disks, "old", "db")+" no longer exists")
		})

		o.writeValues(a, a.appValues)
		o.verifyMove(a, "early")
		if _, err := os.Stat(disks + "/old"); err == nil {
			o.t.Error("a pod has started on the former directories")
		}
	})
}
