package e2e

import (
	"strconv"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/hostimage"
)

// The manifests are the shortest that work: do not add a strategy, probe, request or annotation. They are
// templates that either Helm or the test renders, with an appValues.

// ownerWorkload ends inside the container, where each program's manifest continues.
const ownerWorkload = `apiVersion: v1
kind: Service
metadata:
  name: {{.Values.Name}}
spec:
  type: LoadBalancer
  selector:
    app: {{.Values.Label}}
  ports:
  - port: {{.Values.Port}}
    targetPort: {{.Values.TargetPort}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{.Values.Deployment}}
spec:
  {{- if .Values.ScaledDown}}
  replicas: 0
  {{- else if .Values.Replicas}}
  replicas: {{.Values.Replicas}}
  {{- end}}
  selector:
    matchLabels:
      app: {{.Values.Label}}
  template:
    metadata:
      labels:
        app: {{.Values.Label}}
    spec:
      containers:
      - name: main
        image: {{.Values.Repository}}:{{.Values.Tag}}
        env:
        - name: NOTE
          value: "{{.Values.Note}}"
`

// ownerData continues a pod's list of volumes.
const ownerData = `      - name: data
{{- if .Values.HostPath}}
        hostPath:
          path: {{.Values.HostPath}}
{{- else if .Values.ForeignClaim}}
        persistentVolumeClaim:
          claimName: {{.Values.ForeignClaim}}
{{- else}}
        persistentVolumeClaim:
          claimName: {{.Values.Name}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{.Values.Name}}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 200Mi}}
{{- end}}
`

const postgresManifest = ownerWorkload + `        args: [-c, "max_connections=$(MAX_CONNECTIONS)"]
        envFrom:
        - secretRef:
            name: {{.Values.Name}}
        volumeMounts:
        - {name: data, mountPath: /var/lib/postgresql/data}
        {{- if .Values.Uploads}}
        - {name: uploads, mountPath: /uploads}
        {{- end}}
      volumes:
      {{- if .Values.Uploads}}
      - {name: uploads, hostPath: {path: {{.Values.Uploads}}}}
      {{- end}}
` + ownerData + `---
apiVersion: v1
kind: Secret
metadata:
  name: {{.Values.Name}}
stringData:
  POSTGRES_PASSWORD: sesame
  MAX_CONNECTIONS: "{{.Values.Setting}}"
`

// Redis saves its data when it stops. The delay makes that take two seconds, as it would with a large data set.
const redisManifest = ownerWorkload + `        args: [/etc/redis/redis.conf]
        volumeMounts:
        - {name: config, mountPath: /etc/redis/redis.conf, subPath: redis.conf}
        - {name: data, mountPath: /data}
      volumes:
      - name: config
        configMap:
          name: {{.Values.Name}}
` + ownerData + `---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{.Values.Name}}
data:
  redis.conf: |
    maxclients {{.Values.Setting}}
    rdb-key-save-delay 2000000
`

const nginxManifest = ownerWorkload + `        volumeMounts:
        - {name: config, mountPath: /etc/nginx/conf.d}
      volumes:
      - name: config
        configMap:
          name: {{.Values.Name}}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{.Values.Name}}
data:
  default.conf: |
    server {
      keepalive_requests {{.Values.Setting}};
      return 200 "{{.Values.Setting}}";
    }
`

// appValues are the parts of a manifest that differ between applications, or that the owner edits.
type appValues struct {
	Name             string // of every object but the Deployment
	Deployment       string
	Label            string
	Port, TargetPort int
	Repository, Tag  string
	HostPath         string // replaces the claim
	ForeignClaim     string // likewise, with the claim of another application
	Uploads          string // a second host directory of PostgreSQL
	ScaledDown       bool
	Replicas         int    // 0 omits the field
	Note             string // a variable in the pod template
	Setting          string // in the ConfigMap or Secret; the program exits unless it is a number
}

// An ownerApp is one of the owner's applications, and the state that the test expects it to have.
type ownerApp struct {
	appValues // those that must run
	manifest  string
	image     ociimage.Image
	// querySetting asks the running program for its Setting.
	querySetting func() (string, error)
	client       *dbClient // nil if it stores nothing

	file       string
	chart      string // its HelmChart, with a placeholder for the values; empty for plain manifests
	build      string // the variable BUILD of the image that must run
	rolledBack bool   // its file has other values than those that run

	container string            // the ID at the last check
	replaced  string            // the ID of a container that must not run any more
	digests   map[string]string // of its images, by build
	revisions map[int]string    // what each revision has served
}

// ownerApps returns PostgreSQL and Redis on claims, another Redis in hostDir, and nginx. Their clients are on lan.
func ownerApps(t *testing.T, lan netns, hostDir string) []*ownerApp {
	t.Helper()
	// Many images declare no VOLUME, so no rule may depend on that.
	postgres, redis := hostimage.Postgres(t), redisImage(t)
	postgres.Volumes, redis.Volumes = nil, nil

	db := newOwnerApp("db", postgresManifest, postgres, 5432)
	db.client = &dbClient{
		from: lan,
		command: []string{
			hostimage.PostgresBinDir(t) + "/psql", "--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1",
			"host=" + hostAddress + " port=5432 user=postgres password=sesame options=--client-min-messages=error",
		},
		insert: "create table if not exists records (n int); insert into records values (%d) returning 1;",
		list:   "select n from records;",
	}
	db.querySetting = func() (string, error) { return db.client.query(t.Context(), "show max_connections;") }

	cache := newOwnerApp("cache", redisManifest, redis, 6379)
	queue := newOwnerApp("queue", redisManifest, redis, 6379)
	queue.Port = 6380
	queue.HostPath = hostDir
	for _, a := range []*ownerApp{cache, queue} {
		a.client = &dbClient{
			from:    lan,
			command: []string{hostimage.Program(t, "redis-cli"), "-h", hostAddress, "-p", strconv.Itoa(a.Port)},
			insert:  "sadd records %d",
			list:    "smembers records",
		}
		a.querySetting = func() (string, error) {
			out, err := a.client.query(t.Context(), "config get maxclients")
			return strings.TrimPrefix(out, "maxclients\n"), err
		}
	}

	site := newOwnerApp("site", nginxManifest, nginxImage(t), 80)
	site.querySetting = func() (string, error) { return lan.get(hostAddress + ":80") }
	return []*ownerApp{cache, queue, db, site}
}

func newOwnerApp(name, manifest string, image ociimage.Image, port int) *ownerApp {
	return &ownerApp{
		appValues: appValues{Name: name, Deployment: name, Label: name, Port: port, TargetPort: port, Tag: "latest", Note: "first", Setting: "100"},
		manifest:  manifest,
		image:     image,
		file:      name + ".yaml",
		digests:   map[string]string{},
		revisions: map[int]string{},
	}
}
