//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

const (
	s3Address = "s3:http://127.0.0.1:8333/edge-1"
	s3Key     = "test-access-key"
	s3Secret  = "test-secret-key"
	s3Config  = `{"identities": [{"name": "node", "credentials": [{"accessKey": "` + s3Key + `", "secretKey": "` + s3Secret + `"}], "actions": ["Admin"]}]}`
)

// serveS3 runs SeaweedFS with the data in dir on the loopback interface of the node's isolated host.
func serveS3(n *node, dir string) (stop func()) {
	n.t.Helper()
	config := filepath.Join(dir, "s3.json")
	writeFile(n.t, config, s3Config)
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		n.t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command("nsenter", "--net=/run/netns/"+n.netns, "weed", "server", "-dir="+dir, "-ip=127.0.0.1",
		"-master.telemetry=false", "-master.volumeSizeLimitMB=256", "-volume.max=100", "-volume.minFreeSpace=0", "-volume.preStopSeconds=0",
		"-filer.localSocket="+dir+"/filer.sock", "-s3", "-s3.config="+config, "-s3.localSocket="+dir+"/s3.sock", "-s3.port.iceberg=0")
	cmd.Dir = dir
	cmd.Stdout = log
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		n.t.Fatal(err)
	}
	stop = func() {
		if cmd.ProcessState == nil {
			_ = cmd.Process.Signal(syscall.SIGTERM) // Wait returns either way
			_ = cmd.Wait()
		}
	}
	n.t.Cleanup(stop)
	n.eventually("the S3 server listens", func() error {
		conn, err := testenv.DialIn("/run/netns/"+n.netns)(n.t.Context(), "tcp", "127.0.0.1:8333")
		if err != nil {
			return fmt.Errorf("%w\n%s", err, read(n.t, log.Name()))
		}
		return conn.Close()
	})
	return stop
}

// databasesPod runs PostgreSQL with its write-ahead log on a second claim, and SQLite on a third.
const databasesPod = `apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: tables}, spec: &claim {accessModes: [ReadWriteOnce], resources: {requests: {storage: 500Mi}}}}
- {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: wal}, spec: *claim}
- {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: sqlite}, spec: *claim}
- apiVersion: v1
  kind: Pod
  metadata: {name: postgres}
  spec:
    terminationGracePeriodSeconds: 1
    containers:
    - name: main
      image: holdfast.local/postgres:test
      command: [sh, -ec, 'test -e /data/db/PG_VERSION || initdb --data-checksums --no-sync --wal-segsize=1 --waldir=/wal/db; exec postgres -k /tmp -c max_wal_size=4MB -c min_wal_size=2MB']
      volumeMounts: [{name: data, mountPath: /data}, {name: wal, mountPath: /wal}, {name: usr, mountPath: /usr, readOnly: true}]
    volumes:
    - {name: data, persistentVolumeClaim: {claimName: tables}}
    - {name: wal, persistentVolumeClaim: {claimName: wal}}
    - {name: usr, hostPath: {path: /usr}}
- apiVersion: v1
  kind: Pod
  metadata: {name: sqlite}
  spec:
    terminationGracePeriodSeconds: 1
    containers:
    - name: main
      image: holdfast.local/postgres:test
      command: [sleep, infinity]
      volumeMounts: [{name: data, mountPath: /data}, {name: usr, mountPath: /usr, readOnly: true}]
    volumes:
    - {name: data, persistentVolumeClaim: {claimName: sqlite}}
    - {name: usr, hostPath: {path: /usr}}
`

// sqliteLoad commits numbered rows, and keeps their count in a second table.
const sqliteLoad = `sqlite3 /data/db 'pragma journal_mode=wal; create table rows(n integer primary key, filler); create table total(n); insert into total values(0)'
exec </dev/null >/dev/null 2>&1
{
	echo '.timeout 60000'; echo 'pragma wal_autocheckpoint=50; pragma mmap_size=100000000;'
	while sleep 0.02; do echo 'begin immediate; insert into rows(filler) values(randomblob(2000)); update total set n=n+1; commit;'; done
} | sqlite3 /data/db &`

func querySQLite(n *node, query string) (result string) {
	n.t.Helper()
	n.eventually("SQLite responds", func() (err error) {
		if result, err = n.tryKubectl("", "exec", "sqlite", "--", "sqlite3", "-cmd", ".timeout 60000", "/data/db", query); err != nil {
			return errors.New(result)
		}
		return nil
	})
	return strings.TrimSpace(result)
}

// transactions returns how many transactions PostgreSQL and SQLite have committed.
func transactions(n *node) (postgres, sqlite int) {
	n.t.Helper()
	sqlite, err := strconv.Atoi(querySQLite(n, "select n from total"))
	if err != nil {
		n.t.Fatal(err)
	}
	return queryPostgres(n, "postgres", "select count(*) from pgbench_history"), sqlite
}

// awaitBackup waits until a backup that the node has begun by itself after now has stored all claims.
func awaitBackup(n *node) {
	n.t.Helper()
	now := time.Now()
	n.eventually("the node backs itself up", func() error {
		r := n.report()
		for _, v := range r.Backups.Volumes {
			if !v.Last.After(now) {
				return fmt.Errorf("the last backup of %s is of %v: %v %v", v.Name, v.Last, r.Problems, r.Warnings)
			}
		}
		return nil
	})
}

// TestLostMachine backs up PostgreSQL and SQLite under load to an S3 server, discards the machine, and
// restores it on another from the address, the password and the credentials.
func TestLostMachine(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "weed", "restic", "sqlite3")
	storage, secrets := t.TempDir(), t.TempDir()
	password, environment := filepath.Join(secrets, "password"), filepath.Join(secrets, "s3.env")
	credentials := "AWS_DEFAULT_REGION=us-east-1\nAWS_ACCESS_KEY_ID=" + s3Key + "\nAWS_SECRET_ACCESS_KEY=" + s3Secret + "\n"
	writeFile(t, password, "correct horse")
	writeFile(t, environment, credentials)

	n := newIsolatedHost(t).newNode(t, fmt.Sprintf(`backups: {repository: %q, passwordFile: %s, environmentFile: %s, schedule: "@every 20s"}`,
		s3Address, password, environment))
	stopS3 := serveS3(n, storage)
	addPostgresImage(n)
	n.up()
	n.kubectlIn(databasesPod, "create", "-f", "-")
	queryPostgres(n, "postgres", "select 1")
	n.running("sqlite")
	n.kubectl("exec", "postgres", "--", "sh", "-ec", "pgbench -iq -s 3; pgbench -n -c 4 -R 100 -T 3600 </dev/null >/dev/null 2>&1 &")
	n.kubectl("exec", "sqlite", "--", "sh", "-ec", sqliteLoad)
	awaitBackup(n)

	writeFile(t, environment, strings.Replace(credentials, s3Secret, "not-"+s3Secret, 1))
	n.fails("holdfast backup --now", "the storage denies access")
	writeFile(t, environment, credentials)

	postgres, sqlite := transactions(n)
	awaitBackup(n)
	if laterPostgres, laterSQLite := transactions(n); postgres == 0 || laterPostgres <= postgres || laterSQLite <= sqlite {
		t.Fatalf("the load has not outlasted the backup: %d and %d transactions, then %d and %d", postgres, sqlite, laterPostgres, laterSQLite)
	}
	status, _ := n.try("status", "-o", "json")
	if text := status + read(t, filepath.Join(n.root, "logs", "holdfast.log")); strings.Contains(text, s3Secret) || strings.Contains(text, s3Key) {
		t.Errorf("the status or the log has a credential:\n%s", text)
	}
	n.holdfast("uninstall", "--yes")
	n.mustShell("rm -rf " + n.root + "/*")
	stopS3()

	// The image of the pods is in no registry, so it must come from the backup too.
	other := newIsolatedHost(t).newNode(t)
	serveS3(other, storage)
	other.startAsPrinted(other.holdfast("restore", "--repository", s3Address, "--password-file", password, "--environment-file", environment))
	if gotPostgres, gotSQLite := transactions(other); gotPostgres < postgres || gotSQLite < sqlite {
		t.Errorf("%d and %d transactions were restored, and %d and %d committed before the backup", gotPostgres, gotSQLite, postgres, sqlite)
	}
	if got := queryPostgres(other, "postgres", distinctBalances); got != 1 {
		t.Error("PostgreSQL's balances disagree")
	}
	other.kubectl("exec", "postgres", "--", "pg_amcheck", "--install-missing", "--heapallindexed", "--table=pgbench_*", "postgres")
	if got := querySQLite(other, "pragma integrity_check; select count(*) = max(n) and max(n) = (select n from total) from rows"); got != "ok\n1" {
		t.Errorf("SQLite's checks say %q", got)
	}
	awaitBackup(other)
	other.holdfast("down")

	// The host's restic needs nothing of Holdfast.
	const claim = "/holdfast/claims/default/sqlite"
	files := t.TempDir()
	out := other.mustShell(fmt.Sprintf(`set -a; . %s; RESTIC_REPOSITORY=%s RESTIC_PASSWORD_FILE=%s
		restic --no-cache unlock; restic --no-cache check --read-data
		restic --no-cache restore latest --path %s --target %s
		sqlite3 %s/db "select 'complete', n >= %d from total"`, environment, s3Address, password, claim, files, files+claim, sqlite))
	other.wantOutput(out, "no errors were found", "complete|1")
}
