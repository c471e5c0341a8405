package pitfalls

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// object returns a document in the namespace shop, with kompose's label.
func object(apiVersion, kind, name, body string) string {
	return fmt.Sprintf("---\n{apiVersion: %s, kind: %s, metadata: {name: %s, namespace: shop, labels: {io.kompose.service: %[3]s}}, %[4]s}\n", apiVersion, kind, name, body)
}

func deployment(name, container, pod string) string {
	return object("apps/v1", "Deployment", name, fmt.Sprintf(
		"spec: {selector: {matchLabels: {app: %s}}, template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: c, image: i, %[2]s}], %[3]s}}}", name, container, pod))
}

func service(name, spec string) string {
	return object("v1", "Service", name, "spec: {selector: {app: "+name+"}, ports: [{port: 80}], "+spec+"}")
}

func TestFind(t *testing.T) {
	web := func(container string) string { return deployment("web", container, "") }
	env := func(name, value string) string { return fmt.Sprintf("env: [{name: %s, value: %q}]", name, value) }
	claim := func(size string) string {
		return object("v1", "PersistentVolumeClaim", "data", "spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: "+size+"}}}")
	}
	handwritten := strings.NewReplacer(komposeLabel, "app").Replace
	inDefault := strings.NewReplacer("namespace: shop,", "").Replace
	db, dbHost := deployment("db", "", ""), env("DB_HOST", "db")
	envFile := object("v1", "ConfigMap", "env", "data: {DB_HOST: db}")
	ingress := object("networking.k8s.io/v1", "Ingress", "web",
		"spec: {rules: [{host: a.test}, {http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}")
	const port, ready = "ports: [{containerPort: 80}]", "readinessProbe: {tcpSocket: {port: 80}}"
	with := func(field string) string { return strings.Replace(web(port), "{selector:", "{"+field+", selector:", 1) }
	pod := object("v1", "Pod", "migrate", "spec: {restartPolicy: Never, containers: [{name: c, image: i}]}")
	const missing, unpublished = `names the host "db"`, "not published"

	parser := apikinds.NewParser()
	for name, tc := range map[string]struct{ text, want string }{
		"no Service":             {db + web(dbHost), missing},
		"handwritten, too":       {handwritten(db + web(dbHost)), missing},
		"host and port":          {db + web(env("db_addr", "db:5432")), missing},
		"URL":                    {db + web(env("DSN", "postgres://shop:sesame@db/shop")), missing},
		"JDBC":                   {db + web(env("DSN", "jdbc:postgresql://db:5432/shop")), missing},
		"env_file":               {db + web("envFrom: [{configMapRef: {name: env}}]") + envFile, missing},
		"one key of a ConfigMap": {db + web("env: [{name: PGHOST, valueFrom: {configMapKeyRef: {name: env, key: DB_HOST}}}]") + envFile, missing},
		"a user is no host":      {db + web(env("DB_USER", "db")), ""},
		"an image is no host":    {db + web(env("IMAGE", "db:17")), ""},
		"host outside the input": {web(dbHost), ""},
		"another namespace":      {handwritten(inDefault(db)) + web(dbHost), ""},
		"its own name":           {web(env("HOSTNAME", "web")), ""},
		"host alias":             {db + deployment("web", dbHost, "hostAliases: [{ip: 192.0.2.1, hostnames: [db]}]"), ""},

		"unpublished":         {web("") + service("web", ""), unpublished},
		"only its own client": {web(env("URL", "http://web")) + service("web", ""), unpublished},
		"internal on purpose": {service("web", "type: ClusterIP"), ""},
		"published":           {service("web", "type: LoadBalancer, loadBalancerIP: 192.0.2.1"), ""},
		"behind an Ingress":   {service("web", "") + ingress, ""},
		"host port":           {web("ports: [{containerPort: 80, hostPort: 80}], "+ready) + service("web", ""), ""},
		"loopback":            {service("web", "type: LoadBalancer, loadBalancerIP: 127.0.0.1"), "loopback"},

		"decimal mode":      {deployment("web", "", "volumes: [{name: v, emptyDir: {mode: 777}}]"), "the mode 01411"},
		"octal mode":        {deployment("web", "", "volumes: [{name: v, emptyDir: {mode: 0777}}]"), ""},
		"sticky on purpose": {deployment("web", "", "volumes: [{name: v, emptyDir: {mode: 01777}}]"), ""},

		"injected port":     {service("db", "") + web(dbHost), "DB_PORT"},
		"port is set":       {service("db", "") + web("env: [{name: DB_HOST, value: db}, {name: DB_PORT, value: '1'}]"), ""},
		"port may be set":   {service("db", "") + web(dbHost+", envFrom: [{secretRef: {name: s}}]"), ""},
		"other variables":   {service("db", "") + web(env("PGHOST", "db")), ""},
		"no service links":  {service("db", "") + deployment("web", dbHost, "enableServiceLinks: false"), ""},
		"headless has none": {service("db", "clusterIP: None") + web(dbHost), ""},

		"shell form":      {web("livenessProbe: {exec: {command: [check -p sesame]}}"), "no shell"},
		"Compose keyword": {web("readinessProbe: {exec: {command: [CMD, check]}}"), "keyword"},
		"with a shell":    {web("startupProbe: {exec: {command: [sh, -c, check -q]}}"), ""},
		"one word":        {web("startupProbe: {exec: {command: [check]}}"), ""},

		"ready at once":      {web(port), "removes the old pod"},
		"readiness probe":    {web(port + ", " + ready), ""},
		"ready after a time": {with("minReadySeconds: 10"), ""},
		"no rolling update":  {with("strategy: {type: Recreate}"), ""},
		"no TCP port":        {web("ports: [{containerPort: 53, protocol: UDP}]"), ""},

		"one port twice":      {service("a", "type: LoadBalancer") + service("b", "type: LoadBalancer"), "Service shop/a also publishes port 80"},
		"one port, two hosts": {service("a", "type: LoadBalancer, loadBalancerIP: 192.0.2.1") + service("b", "type: LoadBalancer, loadBalancerIP: 192.0.2.2"), ""},

		"one-shot service":       {pod, "static pod"},
		"handwritten static pod": {handwritten(pod), ""},

		"a container's path as an exclusion": {
			strings.Replace(claim("1Gi"), "labels:", "annotations: {holdfast.dev/backup-exclude: /data/cache}, labels:", 1), `invalid path "/data/cache"`,
		},
		"an exclusion on a template": {
			strings.Replace(web(""), "template: {metadata: {", "template: {metadata: {annotations: {holdfast.dev/backup-exclude: cache}, ", 1), "no effect on a pod",
		},
		"an exclusion on a pod": {
			strings.Replace(handwritten(pod), "labels:", "annotations: {holdfast.dev/backup-exclude: cache}, labels:", 1), "no effect on a pod",
		},

		"default size":      {claim("100Mi"), "kompose's default"},
		"chosen size":       {claim("1Gi"), ""},
		"default namespace": {inDefault(db + web("")), "share their names"},
		"ordinary":          {handwritten(inDefault(db + service("db", "") + web(dbHost+", "+port) + service("web", "") + claim("100Mi"))), ""},
	} {
		t.Run(name, func(t *testing.T) {
			parsed := parser.Parse("a.yaml", []byte(tc.text))
			if len(parsed.Problems) > 0 {
				t.Fatal(parsed.Problems)
			}
			switch got := Find(parsed.Documents); {
			case tc.want == "" && len(got) == 0:
			case tc.want == "", len(got) != 1, !strings.Contains(got[0].Message, tc.want):
				t.Errorf("got %v, want %q", got, tc.want)
			case strings.Contains(got[0].Message+string(got[0].Hint), "sesame"):
				t.Errorf("the warning has the password: %v", got)
			}
		})
	}
}

func TestExamplesHaveNoWarnings(t *testing.T) {
	parser := apikinds.NewParser()
	var all []manifest.Document
	for _, pattern := range []string{"*.yaml", "*/*.yaml"} {
		paths, err := filepath.Glob("../../../../examples/" + pattern)
		if err != nil || len(paths) == 0 {
			t.Fatalf("no examples match %s: %v", pattern, err)
		}
		for _, path := range paths {
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			docs := parser.Parse(path, text).Documents
			if got := Find(docs); len(got) > 0 {
				t.Errorf("alone: %v", got)
			}
			all = append(all, docs...)
		}
	}
	if got := Find(all); len(got) > 0 {
		t.Errorf("together: %v", got)
	}
}
