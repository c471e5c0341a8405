package e2e

import (
	"io/fs"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/hostimage"
)

// The images in this file follow the conventions of package hostimage.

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

func redisImage(t *testing.T) ociimage.Image {
	t.Helper()
	// Redis is one binary, which acts by its name.
	files := hostimage.ServerFiles(t, "redis", map[string]string{"/bin/redis-server": hostimage.Program(t, "redis-check-rdb")})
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
	files := hostimage.ServerFiles(t, "nginx", map[string]string{"/bin/nginx": hostimage.Program(t, "nginx")})
	hostimage.AddFiles(t, files, "/etc/nginx/mime.types")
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
