package hostimage

import (
	"io/fs"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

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

// PostgresBinDir returns the directory with the programs of the host's PostgreSQL.
func PostgresBinDir(t *testing.T) string {
	t.Helper()
	testenv.Need(t, "pg_ctlcluster")
	servers := glob(t, "/usr/lib/postgresql/*/bin/postgres")
	if len(servers) == 0 {
		t.Fatal("no PostgreSQL server is installed: install the package postgresql")
	}
	return filepath.Dir(servers[0])
}

// Postgres returns an image of the host's PostgreSQL, without its clients.
func Postgres(t *testing.T) ociimage.Image {
	t.Helper()
	const dataDir = "/var/lib/postgresql/data"
	bin := PostgresBinDir(t)
	home := filepath.Dir(bin)
	share := strings.Replace(home, "/lib/", "/share/", 1)

	files := ServerFiles(t, "postgres", map[string]string{bin + "/postgres": bin + "/postgres", bin + "/initdb": bin + "/initdb"})
	AddFiles(t, files, home+"/lib/plpgsql.so", home+"/lib/dict_snowball.so", "/usr/share/zoneinfo/UTC",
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
