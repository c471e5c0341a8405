//go:build full

package e2e

import (
	"io/fs"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// counterApp is a web tier, busybox httpd with a CGI script, that counts its visits
// in Redis. The script finds Redis by name through the C library's resolver.
const counterApp = `
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: redis}
spec:
  serviceName: redis
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      containers:
        - name: redis
          image: holdfast.local/counter:1
          command: [redis-server, --dir, /data, --appendonly, "yes", --protected-mode, "no"]
          readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 1, timeoutSeconds: 20}
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: redis}
spec: {selector: {app: redis}, ports: [{port: 6379}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: counter}
spec:
  replicas: 2
  selector: {matchLabels: {app: counter}}
  template:
    metadata: {labels: {app: counter}}
    spec:
      containers:
        - name: httpd
          image: holdfast.local/counter:1
          # On SIGTERM it stops listening at once, and exits when no connection to port 0x1F90 is left.
          command: [sh, -c, 'trap "kill \$!" TERM; busybox httpd -f -p 8080 -h /www & wait; while busybox grep -qs ":1F90 .* 01 " /proc/net/tcp /proc/net/tcp6; do busybox sleep 0.1; done']
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1, timeoutSeconds: 20}
---
apiVersion: v1
kind: Service
metadata: {name: counter}
spec: {type: LoadBalancer, selector: {app: counter}, ports: [{port: 80, targetPort: 8080}]}
`

const counterScript = `#!/bin/sh
visits=$(redis-cli -h redis incr visits) && printf 'Content-Type: text/plain\r\n\r\nvisit %s of %s\n' "$visits" "$(redis-cli -h redis get site)"
`

func TestServicesOfRealApplication(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "busybox", "redis-cli", "redis-check-rdb", "ldd")
	w := newIsolatedHost(t)
	n := w.startNode(t)
	files := programFiles(t, map[string]string{
		"/bin/busybox": "/bin/busybox", "/bin/redis-cli": "/usr/bin/redis-cli",
		"/bin/redis-server": "/usr/bin/redis-check-rdb", // one binary, which acts by its name
	})
	files["/bin/sh"] = ociimage.File{Mode: fs.ModeSymlink | 0o777, Content: []byte("busybox")}
	files["/www/cgi-bin/index.cgi"] = ociimage.File{Mode: 0o755, Content: []byte(counterScript)}
	n.importImage(ociimage.Image{Refs: []string{"holdfast.local/counter:1"}, Files: files, Env: []string{"PATH=/bin"}})
	n.kubectlIn(counterApp, "apply", "-f", "-")
	n.running("redis-0")
	n.kubectl("exec", "redis-0", "--", "redis-cli", "set", "site", "the shop")
	visit := w.lan.serves(hostAddress+":80", "visit ", " of the shop")
	n.eventually("the LAN reaches the application", visit)

	n.subtest("rolling update", func(t *testing.T) {
		withoutFailure(t, visit, func() { n.rollOut("counter", 2) })
	})
	n.subtest("the agent is killed and restarted", func(t *testing.T) {
		before := containers(n.running("redis-0"))
		withoutFailure(t, visit, func() {
			kill(t, n.report().PID)
			for range 20 {
				if err := visit(); err != nil {
					t.Errorf("without an agent: %v", err)
				}
			}
			n.up()
			n.kubectl("rollout", "status", "deployment", "counter")
		})
		if after := containers(n.running("redis-0")); after != before {
			t.Errorf("containers changed from %s to %s", before, after)
		}
	})
	n.subtest("down and up", func(t *testing.T) {
		n.holdfast("down")
		if err := w.lan.refuses("tcp", hostAddress+":80")(); err != nil {
			t.Error(err)
		}
		n.up()
		n.eventually("the application is back with its data", visit)
	})
}
