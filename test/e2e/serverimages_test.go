package e2e

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// The images in this file are built from the host's packages. They have the paths, volumes, stop signals and
// main variables of the official images, and also start as root, so that ordinary manifests work with them.

const postgresEntrypoint = `#!/bin/sh -e
trap exit INT
case $1 in -*) set -- postgres "$@" ;; esac
[ "$1" = postgres ] || exec "$@"
if [ "$(id -u)" = 0 ]; then
	mkdir -p "$PGDATA"
	chown -R postgres "$PGDATA"
	chmod 700 "$PGDATA"
	exec setpriv --reuid postgres --regid postgres --clear-groups "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
	user=${POSTGRES_USER:-postgres}
	database=${POSTGRES_DB:-$user}
	printf '%s\n' "${POSTGRES_PASSWORD:?a new database needs a password}" >/tmp/password
	initdb --username "$user" --pwfile /tmp/password --auth trust --encoding UTF8 --no-locale
	echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
	echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
	[ "$database" = postgres ] || echo "create database \"$database\"" | postgres --single postgres
fi
exec "$@"
`

const redisEntrypoint = `#!/bin/sh -e
trap exit TERM
case $1 in -* | *.conf) set -- redis-server "$@" ;; esac
[ "$1" = redis-server ] || exec "$@"
cd /data
if [ "$(id -u)" = 0 ]; then
	chown -R redis .
	exec setpriv --reuid redis --regid redis --clear-groups "$0" "$@"
fi
exec "$@" --protected-mode no
`

const nginxConf = `user nginx;
error_log stderr notice;
events {}
http {
	include /etc/nginx/mime.types;
	access_log /dev/stdout;
	include /etc/nginx/conf.d/*.conf;
}
`

// postgresBinDir returns the directory with the programs of the host's PostgreSQL.
func postgresBinDir(t *testing.T) string {
	t.Helper()
	testenv.Need(t, "pg_ctlcluster")
	servers := glob(t, "/usr/lib/postgresql/*/bin/postgres")
	if len(servers) == 0 {
		t.Fatal("no PostgreSQL server is installed: install the package postgresql")
	}
	return filepath.Dir(servers[0])
}

func postgresImage(t *testing.T) ociimage.Image {
	t.Helper()
	const dataDir = "/var/lib/postgresql/data"
	bin := postgresBinDir(t)
	home := filepath.Dir(bin)
	share := strings.Replace(home, "/lib/", "/share/", 1)

	files := serverFiles(t, "postgres", map[string]string{bin + "/postgres": bin + "/postgres", bin + "/initdb": bin + "/initdb"})
	addHostFiles(t, files, home+"/lib/plpgsql.so", home+"/lib/dict_snowball.so", "/usr/share/zoneinfo/UTC",
		share+"/*", share+"/timezonesets/*", share+"/tsearch_data/*", share+"/extension/plpgsql*")
	files["/var/run/postgresql"] = ociimage.File{Mode: fs.ModeDir | 0o777}
	files[dataDir] = ociimage.File{Mode: fs.ModeDir | 0o777}
	files["/bin/docker-entrypoint.sh"] = ociimage.File{Mode: 0o755, Content: []byte(postgresEntrypoint)}
	return ociimage.Image{
		Files:      files,
		Entrypoint: []string{"docker-entrypoint.sh"},
		Cmd:        []string{"postgres"},
		Env:        []string{"PATH=/bin:" + bin, "PGDATA=" + dataDir},
		Volumes:    []string{dataDir},
		StopSignal: "SIGINT",
	}
}

func redisImage(t *testing.T) ociimage.Image {
	t.Helper()
	// Redis is one binary, which acts by its name.
	files := serverFiles(t, "redis", map[string]string{"/bin/redis-server": hostProgram(t, "redis-check-rdb")})
	files["/data"] = ociimage.File{Mode: fs.ModeDir | 0o777}
	files["/bin/docker-entrypoint.sh"] = ociimage.File{Mode: 0o755, Content: []byte(redisEntrypoint)}
	return ociimage.Image{
		Files:      files,
		Entrypoint: []string{"docker-entrypoint.sh"},
		Cmd:        []string{"redis-server"},
		Env:        []string{"PATH=/bin"},
		Volumes:    []string{"/data"},
	}
}

func nginxImage(t *testing.T) ociimage.Image {
	t.Helper()
	files := serverFiles(t, "nginx", map[string]string{"/bin/nginx": hostProgram(t, "nginx")})
	addHostFiles(t, files, "/etc/nginx/mime.types")
	for _, dir := range []string{"/run", "/var/lib/nginx", "/var/log/nginx"} {
		files[dir] = ociimage.File{Mode: fs.ModeDir | 0o755}
	}
	files["/etc/nginx/nginx.conf"] = ociimage.File{Mode: 0o644, Content: []byte(nginxConf)}
	return ociimage.Image{
		Files:      files,
		Cmd:        []string{"nginx", "-g", "daemon off;"},
		Env:        []string{"PATH=/bin"},
		StopSignal: "SIGQUIT",
	}
}

// serverFiles is like programFiles, and adds a user and the tools that an entrypoint needs.
func serverFiles(t *testing.T, user string, programs map[string]string) map[string]ociimage.File {
	t.Helper()
	for _, name := range []string{"sh", "id", "mkdir", "chown", "chmod", "setpriv"} {
		programs["/bin/"+name] = hostProgram(t, name)
	}
	files := programFiles(t, programs)
	files["/tmp"] = ociimage.File{Mode: fs.ModeDir | fs.ModeSticky | 0o777}
	files["/etc/passwd"] = ociimage.File{Mode: 0o644, Content: []byte("root:x:0:0::/:/bin/sh\n" + user + ":x:999:999::/:/bin/sh\n")}
	files["/etc/group"] = ociimage.File{Mode: 0o644, Content: []byte("root:x:0:\n" + user + ":x:999:\n")}
	return files
}

// hostProgram returns the path of a program that the test needs.
func hostProgram(t *testing.T, name string) string {
	t.Helper()
	testenv.Need(t, name)
	path, err := exec.LookPath(name)
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// addHostFiles adds the host's regular files that match the patterns, at the same paths.
func addHostFiles(t *testing.T, files map[string]ociimage.File, patterns ...string) {
	t.Helper()
	for _, path := range glob(t, patterns...) {
		if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
			continue // a directory, or a link to a dictionary that is not installed
		}
		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		files[path] = ociimage.File{Mode: 0o644, Content: content}
	}
}
