//go:build full

package e2e

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	bolt "go.etcd.io/bbolt"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/client-go/kubernetes/scheme"

	"github.com/holdfast-dev/holdfast/internal/backup/nodesnapshot"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestRemediesOfData takes the backup that status asks for, and then needs it.
func TestRemediesOfData(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop")
	device, discovery, dir := testenv.LoopDevice(t, 16<<20), t.TempDir(), t.TempDir()
	disktest.Link(t, device, filepath.Join(discovery, "a"))
	n := newIsolatedHost(t).startNode(t, "disks: {storageClassMap: {raw: {hostDir: "+discovery+", volumeMode: Block}}}")
	n.startOn("local-path", "notes")
	n.putNote("notes", "precious")
	notes := n.disk("default/notes", lifecycle.StateBound).Path
	n.createClaim("raw", "storageClassName: raw, volumeMode: Block")
	n.mustShell("cd " + dir + "; echo precious >volume.img; tar -c volume.img | holdfast volume import raw")

	n.stopAgent()
	backdateClaim(n, "default/notes")
	n.up()
	n.repair(health.NoBackup, "", "DIR", dir)
	file := glob(t, dir+"/*.tar.*")[0]

	t.Log("an import to a device is cut short")
	n.fails("cd "+dir+"; truncate -s 0 volume.img; truncate -s 12M volume.img; tar -c volume.img | head -c 10M | holdfast volume import --overwrite raw", "partly written")
	n.kubectlIn(demoPod("raw", "serve", "    volumeDevices: [{name: v, devicePath: /dev/disk}]\n  volumes: [{name: v, persistentVolumeClaim: {claimName: raw}}]\n"), "apply", "-f", "-")
	n.repair(health.VolumeFailed, "raw", "BACKUP", file)
	n.running("raw")
	n.wantOutput(startOf(t, device), "precious")
	n.kubectl("delete", "pod", "raw")

	t.Log("a volume loses its data directory")
	n.holdfast("down")
	n.mustShell("rm -r " + notes)
	n.up()
	n.repair(health.VolumeFailed, "", "BACKUP", file)
	n.wantNote("notes", "precious")

	t.Log("a restore has left its record")
	n.putNote("notes", "a mixture")
	writeFile(t, filepath.Join(n.root, instance.UnfinishedRestore), "")
	n.followRemedy(health.RestoreUnfinished, "")
	n.startAsPrinted(n.holdfast("restore", "--overwrite", file))
	n.awaitEnd(health.RestoreUnfinished, "")
	n.wantNote("notes", "precious")
}

// backdateClaim makes a claim two days older, in the store of a stopped agent.
func backdateClaim(n *node, name string) {
	t := n.t
	t.Helper()
	store, err := etcdstore.Open(t.Context(), etcdstore.Config{Dir: filepath.Join(n.root, "etcd"), RunDir: t.TempDir(), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = store.Close() }()
	client := store.Client()
	defer func() { _ = client.Close() }()

	key := etcdstore.KeyPrefix + "/persistentvolumeclaims/" + name
	stored, err := client.Get(t.Context(), key)
	if err != nil || len(stored.Kvs) == 0 {
		t.Fatalf("get %s: %v, %v", key, stored, err)
	}
	codec := protobuf.NewSerializer(scheme.Scheme, scheme.Scheme)
	var claim v1.PersistentVolumeClaim
	if err := runtime.DecodeInto(codec, stored.Kvs[0].Value, &claim); err != nil {
		t.Fatal(err)
	}
	claim.CreationTimestamp.Time = claim.CreationTimestamp.AddDate(0, 0, -2)
	if _, err := client.Put(t.Context(), key, runtime.EncodeOrDie(codec, &claim)); err != nil {
		t.Fatal(err)
	}
}

// TestRemedyOfDamagedStore corrupts a page that only a snapshot reads. A listed snapshot must restore the node.
func TestRemedyOfDamagedStore(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t, "snapshots: {interval: 1s}")
	n.kubectl("create", "configmap", "precious")
	n.stopAgent()
	corrupt := addUnusedPage(t, etcdstore.DatabaseFile(filepath.Join(n.root, "etcd")))
	n.up()
	n.awaitSnapshotOfNow()
	corrupt()

	listed := n.followRemedy(health.SnapshotOverdue, "")
	newest, _ := nodesnapshot.Newest(n.openInstance())
	n.wantOutput(listed, newest.Path)
	n.holdfast("down")
	n.startAsPrinted(n.holdfast("restore", newest.Path))
	n.kubectl("get", "configmap", "precious")
	n.awaitSnapshotOfNow()
}

// addUnusedPage adds a bucket to a closed database. corrupt puts its keys out of order, also while it is open.
func addUnusedPage(t *testing.T, database string) (corrupt func()) {
	t.Helper()
	first, second := []byte("1 of the unused keys"), []byte("2 of the unused keys")
	db, err := bolt.Open(database, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	err = db.Update(func(tx *bolt.Tx) error {
		bucket, err := tx.CreateBucket([]byte("unused"))
		if err != nil {
			return err
		}
		// A smaller bucket would be stored in its parent's page.
		return errors.Join(bucket.Put(first, nil), bucket.Put(second, make([]byte, os.Getpagesize()/2)))
	})
	if err := errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}
	return func() {
		f, err := os.OpenFile(database, os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		_, err = f.WriteAt(first, int64(bytes.Index(readBytes(t, database), second)))
		if err := errors.Join(err, f.Close()); err != nil {
			t.Fatal(err)
		}
	}
}
