//go:build full

package e2e

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// postgresPod is a claim of the class NAME, and a pod that runs the host's PostgreSQL on it.
const postgresPod = `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: NAME}
spec: {accessModes: [ReadWriteOnce], storageClassName: NAME, resources: {requests: {storage: 200Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: NAME}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: holdfast.local/postgres:test
    command: [sh, -ec, 'test -e /data/db/PG_VERSION || initdb --data-checksums --no-sync --wal-segsize=1; exec postgres -k /tmp -c max_wal_size=4MB -c min_wal_size=2MB']
    volumeMounts: [{name: data, mountPath: /data}, {name: usr, mountPath: /usr, readOnly: true}]
  volumes:
  - {name: data, persistentVolumeClaim: {claimName: NAME}}
  - {name: usr, hostPath: {path: /usr}}
`

// distinctBalances yields 1 for a consistent database: each transaction of pgbench adds the same amount to all four tables.
const distinctBalances = `select count(*) from (select sum(abalance) from pgbench_accounts union select sum(bbalance) from pgbench_branches
	union select sum(tbalance) from pgbench_tellers union select sum(delta) from pgbench_history) sums`

// addPostgresImage gives a node, before its start, an image that lacks only the host's /usr.
func addPostgresImage(n *node) {
	n.t.Helper()
	bin := glob(n.t, "/usr/lib/postgresql/*/bin")
	if len(bin) == 0 {
		n.t.Fatal(`PostgreSQL is not installed (run "make deps-test")`)
	}
	files := map[string]ociimage.File{
		"/tmp":        {Mode: fs.ModeDir | 0o777},
		"/etc/passwd": {Mode: 0o644, Content: []byte("postgres:x:999:999::/tmp:/bin/sh\n")},
	}
	for _, dir := range []string{"bin", "lib", "lib64"} {
		files["/"+dir] = ociimage.File{Mode: fs.ModeSymlink | 0o777, Content: []byte("usr/" + dir)}
	}
	var archive strings.Builder
	_, err := ociimage.Build(&archive, ociimage.Image{
		Refs: []string{"holdfast.local/postgres:test"}, Files: files, User: "999:999",
		Env: []string{"PATH=" + bin[0] + ":/usr/bin", "PGDATA=/data/db", "PGHOST=/tmp"},
	})
	if err := errors.Join(err, os.MkdirAll(filepath.Join(n.root, "images"), 0o755)); err != nil {
		n.t.Fatal(err)
	}
	writeFile(n.t, filepath.Join(n.root, "images", "postgres.tar"), archive.String())
}

// queryPostgres waits until the database in a pod accepts a query, and returns its result, a number.
func queryPostgres(n *node, pod, query string) (result int) {
	n.t.Helper()
	n.eventually("the database "+pod+" responds", func() error {
		out, err := n.tryKubectl("", "exec", pod, "--", "psql", "-Atc", query)
		if err != nil {
			return errors.New(out)
		}
		result, err = strconv.Atoi(strings.TrimSpace(out))
		return err
	})
	return result
}

// TestPostgresUnderLoad backs up three busy databases, one for each way to read a claim as of one
// instant, and restores them in a copy of the node.
func TestPostgresUnderLoad(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4", "mkfs.xfs", "mkfs.btrfs", "btrfs")
	methods := map[string]string{"btrfs": "reading a btrfs snapshot", "xfs": "its pods are frozen for a reflink copy", "ext4": "its pods are frozen until it is read"}
	classes := ""
	for fsType := range methods {
		device, pool := testenv.LoopDevice(t, 1<<30), t.TempDir()
		disktest.Mkfs(t, fsType, device)
		disktest.Mount(t, device, pool, fsType)
		if fsType == "btrfs" {
			disktest.Run(t, "btrfs", "quota", "enable", pool)
			disktest.Run(t, "btrfs", "quota", "rescan", "-w", pool)
		}
		classes += fmt.Sprintf("%s: {hostDir: %s}, ", fsType, pool)
	}
	n := newIsolatedHost(t).newNode(t, "disks: {directoryClassMap: {"+classes+"}}")
	addPostgresImage(n)
	n.up()
	for name := range methods {
		n.kubectlIn(strings.ReplaceAll(postgresPod, "NAME", name), "create", "-f", "-")
	}
	for name := range methods {
		queryPostgres(n, name, "select 1")
		n.kubectl("exec", name, "--", "sh", "-ec", "pgbench -iq; pgbench -n -c 4 -R 200 -T 3600 </dev/null >/dev/null 2>&1 &")
	}
	const transactions = "select count(*) from pgbench_history"
	awaitMore := func(name string, than int) (count int) {
		n.eventually("the database "+name+" commits", func() error {
			if count = queryPostgres(n, name, transactions); count <= than {
				return fmt.Errorf("%d transactions", count)
			}
			return nil
		})
		return count
	}
	committed := map[string]int{}
	for name := range methods {
		committed[name] = awaitMore(name, 100)
	}

	file := filepath.Join(t.TempDir(), "node.tar.zst")
	out := n.holdfast("backup", "--volumes", "-o", "wide", file)
	t.Log(out)
	for name, method := range methods {
		if err := containsAll(out, "default/"+name+": "+method); err != nil {
			t.Error(err)
		}
		awaitMore(name, queryPostgres(n, name, transactions)) // the load has outlasted the backup
	}
	n.holdfast("down")

	restored := newIsolatedHost(t).newNode(t)
	addPostgresImage(restored)
	restored.startAsPrinted(restored.holdfast("restore", "--new-identity", file))
	for name := range methods {
		if got := queryPostgres(restored, name, transactions); got < committed[name] {
			t.Errorf("%s: %d transactions were restored, and %d committed before the backup", name, got, committed[name])
		}
		if got := queryPostgres(restored, name, distinctBalances); got != 1 {
			t.Errorf("%s: the balances disagree", name)
		}
		restored.kubectl("exec", name, "--", "pg_amcheck", "--install-missing", "--heapallindexed", "--table=pgbench_*", "postgres")
	}
}
