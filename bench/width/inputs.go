package main

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

const (
	password      = "bench"
	filesPerClaim = 20
	// listBytes is the size of the List for each application of the node.
	listBytes = 75_000
)

// inputs returns the files that the cases use, by path.
func inputs(o options) map[string]string {
	random := rand.New(rand.NewPCG(o.Seed, 0))
	files := map[string]string{"node.yaml": settings, "password": password, "job.yaml": job, "mover.yaml": mover}
	for i := range filesPerClaim {
		files[fmt.Sprint("files/", i)] = randomText(random, 1<<10)
	}
	for i := range o.Size {
		name := fmt.Sprint("app", i)
		text := application(random, name, o.Replicas)
		files["apps/"+name+".yaml"] = text
		files["edited/"+name+".yaml"] = strings.Replace(text, "value: first", "value: second", 1)
	}

	var list strings.Builder
	list.WriteString("apiVersion: v1\nkind: List\nitems:\n")
	for i := 0; list.Len() < o.Size*listBytes; i++ {
		for object := range strings.SplitSeq(application(random, fmt.Sprint("app", i), 1), "---\n") {
			fmt.Fprintf(&list, "- %s\n", strings.ReplaceAll(strings.TrimSpace(object), "\n", "\n  "))
		}
	}
	files["list.yaml"] = list.String()
	return files
}

func randomText(random *rand.Rand, length int) string {
	text := make([]byte, length)
	for i := range text {
		text[i] = 'a' + byte(random.IntN(26))
	}
	return string(text)
}

func application(random *rand.Rand, name string, replicas int) string {
	return fmt.Sprintf(applicationFormat, name, replicas, randomText(random, 8+random.IntN(56)), 1024+random.IntN(8000))
}

const applicationFormat = `apiVersion: v1
kind: ConfigMap
metadata:
  name: %[1]s
data:
  GREETING: %[3]s
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: %[1]s
spec:
  accessModes:
  - ReadWriteOnce
  resources:
    requests:
      storage: 16Mi
---
apiVersion: v1
kind: Service
metadata:
  name: %[1]s
spec:
  selector:
    app: %[1]s
  ports:
  - port: %[4]d
    targetPort: 8080
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: %[1]s
spec:
  replicas: %[2]d
  selector:
    matchLabels:
      app: %[1]s
  template:
    metadata:
      labels:
        app: %[1]s
    spec:
      containers:
      - name: app
        image: holdfast.local/demo:latest
        args:
        - serve
        env:
        - name: VERSION
          value: first
        envFrom:
        - configMapRef:
            name: %[1]s
        volumeMounts:
        - name: data
          mountPath: /data
      volumes:
      - name: data
        persistentVolumeClaim:
          claimName: %[1]s
`

const settings = `{apiVersion: holdfast.dev/v1alpha1, kind: NodeConfiguration,
  backups: {repository: /var/lib/repository, passwordFile: /var/lib/password, schedule: "@every 8760h", uploadLimit: 0}}`

const job = `{apiVersion: batch/v1, kind: Job, metadata: {name: job}, spec: {template: {spec: {restartPolicy: Never,
  containers: [{name: job, image: "holdfast.local/demo:latest", args: [echo]}]}}}}`

// mover has no trial, which would take a minute.
const mover = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: mover, annotations: {holdfast.dev/wait: "false"}},
  spec: {selector: {matchLabels: {app: mover}},
  template: {metadata: {labels: {app: mover}}, spec: {volumes: [{name: data, hostPath: {path: /var/lib/old, type: DirectoryOrCreate}}],
  containers: [{name: app, image: "holdfast.local/demo:latest", args: [serve], volumeMounts: [{name: data, mountPath: /data}]}]}}}}`
