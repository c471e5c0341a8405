//go:build full

// Package export tests the way from a standalone node to a kubeadm cluster and back, with the
// commands of docs/cluster/to-cluster.md.
package export

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/kubeadm"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const (
	psql      = "kubectl exec --namespace shop db-0 -- psql --quiet --no-align --tuples-only --command "
	countRows = "'select count(*), sum(id) from orders'"
	// dataFile identifies the file of a table on the host, as the database's container sees it.
	dataFile = `kubectl exec --namespace shop db-0 -- sh -c 'stat --format=%d:%i "$PGDATA/$(psql -Atc "select pg_relation_filepath('\''orders'\'')")"'`
	nodePort = "kubectl get service web --output jsonpath={.spec.ports[0].nodePort}"
)

// TestToClusterAndBack moves a database, a static pod on a whole disk, a bare pod, a Helm release and
// a custom resource to a cluster, adds a node, and goes back. Each step needs the previous ones.
func TestToClusterAndBack(t *testing.T) {
	testenv.Need(t, "root", "loop", "mkfs.ext4", "curl")
	disk, spareDisk := testenv.LoopDevice(t, 32<<20), testenv.LoopDevice(t, 32<<20)
	ctx, c := t.Context(), kubeadm.Start(t, kubeadm.Config{})
	first, err := c.AddNode(ctx, "first")
	testkit.Must(t, err)
	h := &host{Node: first, t: t, home: t.TempDir(), kubeconfig: nodeKubeconfig}

	startNode(h, disk)
	createApplications(h)
	file, port := h.run(dataFile), h.run(nodePort)
	wantData := func(rows, notesPod string) {
		t.Helper()
		h.await(psql+countRows, rows)
		h.want(dataFile, file)
		h.await("kubectl exec "+notesPod+" -- /demo cat /data/file /drafts/file", "on the disk\nin the image")
		h.await("kubectl exec archive -- /demo cat /data/file", "in the archive")
		h.await(fmt.Sprintf("curl --silent --max-time 5 --noproxy '*' %s:%s/healthz", h.Address, port), "ok")
	}

	export(h)
	h.follow("2. Stop the node")
	h.run(`grep -o '/mnt/images/.* loop,.*' /root/export/README.txt >/etc/fstab; mount -a`) // as the note on image files says
	testkit.Must(t, c.Init(ctx, first))                                                     // step 3, with the settings that a test host needs
	h.kubeconfig = clusterKubeconfig
	h.follow("4. Apply the export")
	h.run("/root/export/apply.sh") // it can be repeated
	wantData("1000|500500", "notes")
	checkObjects(h)
	upgradeRelease(h)

	second, err := c.AddNode(ctx, "second")
	testkit.Must(t, err)
	testkit.Must(t, c.Join(ctx, second))
	testkit.Must(t, second.Import(ctx, filepath.Join(h.home, "export", "images.tar")))
	useSecondNode(h)
	testkit.Must(t, c.InstallAddons(ctx))
	deleteClaim(h, spareDisk)

	h.follow("Going back")
	h.kubeconfig = nodeKubeconfig
	wantData("1001|501501", "notes-edge-1")
	h.await("holdfast status >/dev/null || holdfast status", "")
}

// startNode runs a node under its unit. Its name is not the host's, which the cluster will use.
func startNode(h *host, disk string) {
	h.t.Helper()
	h.write("/etc/units/holdfast.service", read(h.t, "../../../deploy/systemd/holdfast.service"))
	h.write("/etc/default/holdfast", `HOLDFAST_ARGS="--node-name edge-1 --config /etc/node.yaml"`)
	h.write("/etc/node.yaml", `apiVersion: holdfast.dev/v1alpha1
kind: NodeConfiguration
disks:
  storageClassMap: {local-disks: {hostDir: /mnt/disks}}
  directoryClassMap: {images: {hostDir: /mnt/images, quota: Image}}`)
	h.write("/run/postgres.tar", postgresImage(h.t))
	h.run(`mkdir /mnt/disks; ln -s ` + disk + ` /mnt/disks/one
systemctl daemon-reload; systemctl enable --now holdfast
holdfast image load /run/postgres.tar`)
}

func createApplications(h *host) {
	h.t.Helper()
	h.run(`cp testdata/manifests/* /var/lib/holdfast/manifests
helm package testdata/chart --destination /run
cat >/var/lib/holdfast/manifests/web.yaml <<END
apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata: {name: web}
spec: {chartContent: $(base64 -w0 /run/web-1.0.0.tgz), set: {greeting: hello, audience: world}}
END
kubectl create --filename testdata/objects.yaml`)
	h.await("kubectl get widgets --output name", "")
	h.run(`kubectl create --filename testdata/widget.yaml
uid=$(kubectl get widget blue --output jsonpath={.metadata.uid})
kubectl patch secret blue --patch "metadata: {ownerReferences: [{apiVersion: example.com/v1, kind: Widget, name: blue, uid: $uid}]}"`)

	h.await(psql+"'create table if not exists orders as select generate_series(1, 1000) as id'", "")
	h.await("kubectl exec notes-edge-1 -- /demo write /data/file 'on the disk'", "")
	h.run("kubectl exec notes-edge-1 -- /demo write /drafts/file 'in the image'")
	h.await("kubectl exec archive -- /demo write /data/file 'in the archive'", "")
	h.await("kubectl get job migration --output jsonpath={.status.succeeded}", "1")
	h.await("kubectl get secrets --selector name=web,status=deployed --output name", "secret/sh.helm.release.v1.web.v1")
}

func export(h *host) {
	h.t.Helper()
	const policies = "kubectl get pv --output 'jsonpath={range .items[*]}{.spec.persistentVolumeReclaimPolicy}{\"\\n\"}{end}' | sort | xargs"
	h.run("holdfast export --dry-run")
	h.want(policies, "Delete Delete Delete Retain")

	out := h.follow("1. Export")
	for _, want := range []string{"shop/data-db-0", "Pod default/notes-edge-1: becomes notes", "Helm release default/web", "holdfast.local/postgres:test"} {
		if !strings.Contains(out, want) {
			h.t.Errorf("the output lacks %q", want)
		}
	}
	h.want(policies, "Retain Retain Retain Retain")
	for script, want := range map[string]string{
		"/root/export/apply.sh":                           `run "holdfast down" first`,
		"holdfast export /root/export":                    "name a new directory",
		"holdfast export /var/lib/holdfast/manifests/new": "the node would apply the files",
	} {
		if out, err := h.try(script); err == nil || !strings.Contains(out, want) {
			h.t.Errorf("%s: got %q (%v), want a failure with %q", script, out, err, want)
		}
	}
	// Nothing that the node creates for itself would replace the cluster's own.
	h.want("cat /root/export/*.yaml | sed -n 's/^kind: //p' | sort | uniq -c | xargs",
		"1 CustomResourceDefinition 1 Deployment 1 Job 1 Namespace 4 PersistentVolume 4 PersistentVolumeClaim 2 Pod 1 PriorityClass "+
			"1 RoleBinding 4 Secret 2 Service 2 ServiceAccount 1 StatefulSet 1 ValidatingWebhookConfiguration 1 Widget")
}

func checkObjects(h *host) {
	h.t.Helper()
	h.want("kubectl get widget blue --output jsonpath={.spec}", `{"enabled":"yes","size":3}`)
	h.want("kubectl get secret blue --output jsonpath={.metadata.ownerReferences[0].uid}", h.run("kubectl get widget blue --output jsonpath={.metadata.uid}"))
	h.want("kubectl get validatingwebhookconfigurations --output name", "validatingwebhookconfiguration.admissionregistration.k8s.io/widgets")
	h.want("kubectl get pods --selector job-name=migration --output name", "")
	h.want("kubectl exec archive -- /demo env TWICE", "second")
	h.await(`token=$(kubectl get secret archivist --output jsonpath={.data.token} | base64 -d)
kubectl --kubeconfig /dev/null --server https://`+h.Address.String()+`:6443 --certificate-authority /etc/kubernetes/pki/ca.crt \
	--token "$token" get pod archive --output name`, "pod/archive")
}

// upgradeRelease changes one value of the release, which must retain the other, and its history.
func upgradeRelease(h *host) {
	h.t.Helper()
	const values = "kubectl get deployment web --output jsonpath={..env[*].value}"
	h.run("helm upgrade web testdata/chart --reuse-values --set greeting=goodbye")
	h.want(values, "goodbye world")
	h.run("helm rollback web 1")
	h.want(values, "hello world")
}

// useSecondNode adds a row from the second node, and moves the pod that has no claim there.
func useSecondNode(h *host) {
	h.t.Helper()
	const client = "kubectl exec --namespace shop client -- psql --host db --quiet --no-align --tuples-only --command "
	h.run("kubectl create --filename testdata/client.yaml")
	h.await(client+countRows, "1000|500500")
	h.run(client + "'insert into orders values (1001)'")

	h.run("kubectl cordon first; kubectl delete pods --selector app=web; kubectl delete pod archive; kubectl create --filename /root/export/6-more-workloads.yaml")
	h.await("kubectl get pods --selector app=web --output 'jsonpath={.items[*].spec.nodeName} {.items[*].status.phase}'", "second Running")
	h.await("kubectl get pod archive --output jsonpath={.status.conditions[0].reason}", "Unschedulable")
	h.run("kubectl uncordon first")
}

// deleteClaim deletes the claim of the whole disk while the cluster's provisioner watches the same
// directory. The provisioner must offer only a spare disk, and wipe nothing.
func deleteClaim(h *host, spareDisk string) {
	h.t.Helper()
	const disks = `kubectl get pv --output 'jsonpath={range .items[?(@.spec.local)]}{.spec.local.path}={.status.phase}{"\n"}{end}' | grep /mnt/disks | sort | xargs`
	h.run("kubectl delete pod notes; kubectl delete pvc notes")
	h.await(disks, "/mnt/disks/one=Released")
	h.run("ln -s " + spareDisk + " /mnt/disks/spare")
	h.await(disks, "/mnt/disks/one=Released /mnt/disks/spare=Available")
	h.run("rm /mnt/disks/spare")
}
