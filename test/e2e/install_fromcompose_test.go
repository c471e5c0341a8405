//go:build full

package e2e

import (
	"io/fs"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// shopPage is the web application, a CGI script. Like many applications, it reads DB_PORT if that is set.
const shopPage = `#!/bin/busybox sh
export PGHOST=$DB_HOST PGPORT=${DB_PORT:-5432} PGPASSWORD=$DB_PASSWORD
item=$(psql -U postgres -Atc 'select item from orders') || { printf 'Status: 503 No database\r\n\r\n'; exit; }
printf 'Content-Type: text/plain\r\n\r\n'
echo "$RELEASE $item $(busybox cat /uploads/photo)"
[ -z "$QUERY_STRING" ] || echo "$TITLE $(busybox cat /etc/shop.conf)"
`

// oldVolume creates the files of a database with a password and one row, as Docker's volume has them.
// PostgreSQL does not run as root, and other users cannot enter the test's directories.
const oldVolume = `
work=$(mktemp -d); trap 'rm -r $work' EXIT; chown 65534 $work; cd $work
setpriv --reuid 65534 --regid 65534 --clear-groups sh -ec "
	echo sesame >password
	initdb -U postgres --pwfile password --no-locale --no-sync --wal-segsize 1 _data
	echo \"listen_addresses = '*'\" >_data/postgresql.conf
	echo 'host all all all scram-sha-256' >>_data/pg_hba.conf
	echo \"create table orders as select 'teapot' as item\" | postgres --single -D _data postgres"
mkdir -p $volume; mv _data $volume
`

// queryOnce replaces "docker compose run --rm web psql", as the page's table describes.
const queryOnce = `holdfast run -f - <<END
apiVersion: v1
kind: Pod
metadata: {generateName: run-, namespace: shop}
spec:
  restartPolicy: Never
  containers:
  - name: run
    image: shop:1
    command: [psql, -h, db, -U, postgres, -c, "select * from orders"]
    env:
    - {name: PGPASSWORD, valueFrom: {secretKeyRef: {name: env, key: DB_PASSWORD}}}
END
`

// addShop creates what the page's reader has: the images, built from the host's PostgreSQL and BusyBox,
// and the files of the stopped Compose project.
func (r reader) addShop() {
	t := r.t
	t.Helper()
	servers := glob(t, "/usr/lib/postgresql/*/bin/postgres")
	if len(servers) == 0 {
		t.Fatal(`PostgreSQL is not installed (run "make deps-test")`)
	}
	bin := filepath.Dir(servers[0])
	zones := strings.Replace(filepath.Dir(bin), "/lib/", "/share/", 1) + "/timezonesets/Default"

	db := programFiles(t, map[string]string{servers[0]: servers[0], "/bin/psql": bin + "/psql", "/bin/pg_isready": bin + "/pg_isready", "/bin/df": "/bin/busybox"})
	db[zones] = ociimage.File{Mode: 0o644, Content: readBytes(t, zones)}
	db[filepath.Dir(bin)+"/lib"] = ociimage.File{Mode: fs.ModeDir | 0o755}
	db["/var/run/postgresql"] = ociimage.File{Mode: fs.ModeDir | 0o777}
	db["/etc/passwd"] = ociimage.File{Mode: 0o644, Content: []byte("postgres:x:65534:65534::/:/bin/false\n")}
	r.importImage(ociimage.Image{
		Refs: []string{"docker.io/library/postgres:15"}, Files: db, User: "65534:65534",
		Env: []string{"PATH=/bin", "PGDATA=/var/lib/postgresql/data"}, Entrypoint: servers[:1],
	})

	web := programFiles(t, map[string]string{"/bin/busybox": "/bin/busybox", "/bin/psql": bin + "/psql"})
	web["/www/cgi-bin/index.cgi"] = ociimage.File{Mode: 0o755, Content: []byte(shopPage)}
	files := map[string]string{"srv/shop/.env": "DB_PASSWORD=sesame\nTITLE=Shop\n", "srv/shop/shop.conf": "currency=EUR", "srv/shop/uploads/photo": "sunset"}
	for _, image := range []string{"shop:1", "shop:2"} {
		files[image] = string(archiveOf(t, ociimage.Image{
			Refs: []string{"docker.io/library/" + image}, Files: web, Env: []string{"PATH=/bin", "RELEASE=" + image},
			Entrypoint: []string{"busybox", "sh", "-c", "trap exit TERM; busybox httpd -f -p 8080 -h /www & wait"},
		}))
	}
	for _, path := range glob(t, "../../examples/shop/*") {
		files["examples/shop/"+filepath.Base(path)] = r.paths.Replace(read(t, path)) + "\n"
	}
	writeTree(t, r.home, files)
	r.mustShell("PATH=" + bin + ":$PATH volume=" + r.home + "/docker/volumes/shop_db" + oldVolume)
}

// followComposeRecipes runs the sections of docs/install/from-compose.md that need only the running shop.
func (r reader) followComposeRecipes(w *isolatedHost) {
	const page, settings = "install/from-compose.md", "curl -f '127.0.0.1:8103/?settings'"
	database := func() string {
		return r.kubectl("-n", "shop", "get", "pods", "-l", "app=db", "-o", "jsonpath={..containerID}")
	}
	before := database()

	r.awaitText(settings, "Shop currency=EUR")
	r.mustShell(r.section(page, "Change a setting")[0])
	r.awaitText(settings, "Tea shop currency=EUR")

	r.wantOutput(r.mustShell(queryOnce), "teapot")

	publish := r.section(page, "Publish a port")
	writeFile(r.t, r.root+"/manifests/shop/shop.conf", "currency=CHF\n")
	r.mustShell(publish[0])
	r.awaitText(publish[1], "teapot")
	r.eventually("the LAN reaches the published port", w.lan.serves(hostAddress+":8000", "teapot"))
	r.awaitText(settings, "Tea shop currency=CHF")
	for _, address := range []string{"web:8080", "web-public:8000"} {
		r.awaitText("holdfast kubectl -n shop exec deployment/web -- busybox wget -qO- "+address, "teapot")
	}

	r.mustShell("holdfast wait shop")
	if after := database(); after != before || before == "" {
		r.t.Errorf("the database has the container %q, want still %q", after, before)
	}
}

// TestFromCompose follows docs/install/from-compose.md with PostgreSQL, Traefik, Pebble and restic.
func TestFromCompose(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "busybox", "setpriv")
	w := newIsolatedHost(t)
	r := newACMEReader(t, w, newRepository(t).settings(""))
	r.startPebble(w)
	r.addShop()
	const page, site = "install/from-compose.md", "curl -f https://example.test"
	runSection := func(title string) string { return r.mustShell(strings.Join(r.section(page, title), "\n")) }

	if out := runSection("Write the manifests"); strings.Contains(out, "Warning") {
		t.Error(out)
	}
	// A warning has its remedy, and does not fail the check.
	r.wantOutput(r.mustShell("sed 's/, -U,/ -U/' "+r.home+"/shop/db.yaml | holdfast check -"), "Warning: ", "write [sh, -c,")

	runSection("Move the data")
	start := r.section(page, "Start it")
	for command := range strings.Lines(start[0]) { // each wait has its own timeout
		r.mustShell("cd " + r.home + "\n" + command)
	}
	r.awaitText(start[1], "shop:1 teapot sunset\nshop:1 teapot sunset\n")
	if body, err := w.lan.get(hostAddress + ":8103"); err == nil {
		t.Errorf("the LAN reaches the port of 127.0.0.1: %s", body)
	}
	r.wantOutput(r.kubectl("-n", "shop", "exec", "deployment/db", "--", "df", "-k", "/dev/shm"), " 262144 ")

	r.followComposeRecipes(w)

	// The page's table has the backup, the update and its undoing.
	runCommands := func(script string) { r.mustShell(r.blocksIn("```sh\n" + script + "\n```")[0]) }
	runCommands("holdfast backup --now")
	r.wantBackupProblems()
	runCommands("docker save shop:2 | holdfast image load\nsed -i 's/shop:1/shop:2/' /var/lib/holdfast/manifests/shop/web.yaml\nholdfast wait shop")
	r.kubectl("-n", "shop", "exec", "deployment/db", "--", "psql", "-c", "update orders set item = 'migrated'")
	writeFile(t, r.home+"/srv/shop/uploads/photo", "resized")
	r.awaitText(site, "shop:2 migrated resized")

	runCommands("holdfast rollback shop\nholdfast restore --application shop --latest --overwrite")
	r.awaitText(site, "shop:1 teapot sunset")
}
