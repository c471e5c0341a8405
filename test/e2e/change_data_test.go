//go:build full

package e2e

import (
	"errors"
	"maps"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/hostimage"
)

// TestDataRecipes follows docs/change/data.md, and the recipe for one file in docs/recover/restore.md.
// Both tags of PostgreSQL are the host's version.
func TestDataRecipes(t *testing.T) {
	t.Parallel()
	const page = "change/data.md"
	n := newIsolatedHost(t).startNode(t, newRepository(t).settings(""))
	r := reader{n, t.TempDir(), strings.NewReplacer("/var/lib/holdfast", n.root)}

	image, bin := hostimage.Postgres(t), hostimage.PostgresBinDir(t)
	image.Refs = []string{"docker.io/library/postgres:15", "docker.io/library/postgres:17"}
	for _, client := range []string{"psql", "pg_dump", "pg_dumpall"} {
		maps.Copy(image.Files, programFiles(t, map[string]string{bin + "/" + client: bin + "/" + client}))
	}
	maps.Copy(image.Files, programFiles(t, map[string]string{"/bin/cat": hostimage.Program(t, "cat")}))
	r.importImage(image)
	r.mustShell("cp -r ../../examples/db " + n.root + "/manifests")

	// query retries, because the server starts some time after its container.
	query := func(namespace, server, sql, want string) {
		t.Helper()
		r.eventually(sql, func() error {
			out, err := r.tryKubectl("", "-n", namespace, "exec", "deployment/"+server, "--", "psql", "-U", "postgres", "-Atc", sql)
			if err != nil || strings.TrimSpace(out) != want {
				return errors.Join(err, errors.New(out))
			}
			return nil
		})
	}
	query("default", "db", "create table orders as select 'teapot' as item", "SELECT 1")
	r.holdfast("backup", "--now")

	const rules = "/var/lib/postgresql/data/pgdata/pg_hba.conf"
	r.kubectl("exec", "deployment/db", "--", "sh", "-c", "echo damaged >"+rules)
	oneFile := strings.Join(r.section("recover/restore.md", oneFileRecipe), "\n")
	r.wantOutput(r.mustShell(oneFile), "in snapshot")
	r.fails("set +e\n"+strings.Replace(oneFile, "db/pgdata/pg_hba.conf", "db/mistyped", 1), "not found")
	r.wantOutput(r.kubectl("exec", "deployment/db", "--", "cat", rules), "trust")

	copying := r.section(page, "Trying something on a copy")
	r.mustShell(copying[0])
	query("default", "db-copy", "update orders set item = 'broken' where item = 'teapot'", "UPDATE 1")
	r.mustShell(copying[1])

	out := r.mustShell(strings.Join(r.section(page, "Upgrading PostgreSQL to a new major version"), "\n"))
	if got := strings.Count(out, "ERROR"); got != 1 {
		t.Errorf("got %d errors, want the one that the page names:\n%s", got, out)
	}
	query("default", "db17", "select item from orders", "teapot")

	r.mustShell(r.section(page, "Starting over with empty data")[0])
	query("default", "db", "select count(*) from pg_tables where tablename = 'orders'", "0")
	r.holdfast("status")

	// An import says that it replaces excluded paths too.
	r.kubectl("annotate", "pvc", "db17", "holdfast.dev/backup-exclude=pgdata/pg_stat")
	r.holdfast("stop", "db17")
	archive := r.home + "/db.tar.gz"
	r.wantOutput(r.mustShell("holdfast volume export db | gzip -1 >"+archive+"; holdfast volume import --overwrite db17 "+archive), "backups exclude: pgdata/pg_stat")

	// Without the stop, the deletion is rejected.
	r.fails("holdfast kubectl delete pvc db --wait=false", "holdfast stop")
}

// TestRemovalRecipe runs the commands for a removal in docs/change/applications.md as scripts, so "disks undelete" and
// "disks wipe" may start before the provisioner has noticed that the claim is gone.
func TestRemovalRecipe(t *testing.T) {
	t.Parallel()
	r := newReader(t)
	r.follow(r.tutorial("Run an application"))
	findData := "find " + r.root + " -name note"
	r.wantOutput(r.mustShell(findData+" -print -quit"), "/note")

	script := strings.Join(r.section("change/applications.md", "Removing an application"), "\n")
	r.mustShell(strings.NewReplacer("sudo ", "", "disks wipe", "disks wipe --yes").Replace(script))
	r.eventually("the data is erased", func() error {
		left, err := r.shell(findData)
		if left != "" {
			return errors.New(left)
		}
		return err
	})
	r.eventually("no problem is left", r.hasErrors())

	r.follow(r.tutorial("Run an application"))
	undelete := strings.NewReplacer("sudo ", "", "disks wipe", "disks undelete").Replace(script)
	r.mustShell(undelete)
	r.mustShell(r.tutorial("Run an application")[0])
	r.awaitText("holdfast kubectl exec deployment/myapp -- /demo cat /data/note", "precious")

	// A recovered volume has the reclaim policy Retain.
	out, _ := r.shell(undelete)
	r.wantOutput(out, "still exists", "retained")
}
