//go:build full

package e2e

import (
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// editExportedManifest tries a further PostgreSQL with kubectl, and makes a file of what "kubectl get -o yaml" prints.
// That file spells out the strategy RollingUpdate. The owner edits it while a client writes, and then removes it.
func (o *owner) editExportedManifest() {
	a := o.anotherPostgres()
	original, err := a.render(a.appValues)
	testkit.Must(o.t, err)
	o.kubectlIn(original, "apply", "--filename=-")
	stopClient := testkit.Run(o.t, a.client.run)
	o.verifyRecords(a)

	exported := o.kubectl("get", "deployment", a.Deployment, "--output=yaml")
	o.wantOutput(exported, "type: RollingUpdate", "maxSurge: 25%")
	others := slices.DeleteFunc(strings.Split(original, "---\n"), func(doc string) bool { return strings.Contains(doc, "kind: Deployment") })
	for _, note := range []string{a.Note, "edit-" + o.next(), "edit-" + o.next()} {
		a.Note = note
		o.write(a.file, strings.Join(append(others, strings.Replace(exported, "value: first", "value: "+note, 1)), "---\n"))
		o.poll(a.Name+" serves the expected version", func() error { return o.checkServing(a) })
		o.verifyRecords(a)
	}
	o.awaitStrategy(a.Deployment, "RollingUpdate")

	// The objects existed before their file, so they outlast it.
	o.remove(a.file)
	o.awaitReleased("deployment/"+a.Deployment, "service/"+a.Name, "secret/"+a.Name, "pvc/"+a.Name)
	o.verifyRecords(a)
	if got := o.podsOfApp(a.Label); len(got) != 1 || got[0].Status.ContainerStatuses[0].ContainerID != a.container {
		o.t.Fatalf("the removal of its file has restarted %s", a.Name)
	}

	stopClient()
	o.kubectlIn(original, "delete", "--filename=-", "--cascade=foreground")
}

// anotherPostgres returns an application like the owner's PostgreSQL, with a name, a port and a client of its own.
func (o *owner) anotherPostgres() *ownerApp {
	const port = 5440
	db := o.apps[slices.IndexFunc(o.apps, func(a *ownerApp) bool { return a.manifest == postgresManifest })]
	a := newOwnerApp("exported-"+o.next(), postgresManifest, db.image, db.TargetPort)
	a.Port = port
	a.Repository = o.registryAddress + "/" + a.Name
	a.build = o.publish(a)

	a.client = &dbClient{from: db.client.from, insert: db.client.insert, list: db.client.list}
	for _, arg := range db.client.command {
		a.client.command = append(a.client.command, strings.Replace(arg, "port="+strconv.Itoa(db.Port), "port="+strconv.Itoa(port), 1))
	}
	a.querySetting = func() (string, error) { return a.client.query(o.t.Context(), "show max_connections;") }
	return a
}
