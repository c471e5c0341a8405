//go:build full

package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/registry"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

const (
	recreate = "strategy: {type: Recreate}"
	// absentImage is in a registry that does not exist, on the loopback of an isolated host.
	absentImage = "127.0.0.1:9/demo:lastest"
	readiness   = "readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1}"
	mountsData  = "volumeMounts: [{name: data, mountPath: /data}]"
	claimedData = "volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}]"
)

// TestEditsAreChecked makes edits that are known to fail before they are applied.
func TestEditsAreChecked(t *testing.T) {
	t.Parallel()
	const greeting = "env: [{name: G, valueFrom: {configMapKeyRef: {name: settings, key: greeting}}}]"
	const next = "127.0.0.1:9/demo:2"
	n := newIsolatedHost(t).startNode(t)
	web := func(image string, port int) string {
		env := fmt.Sprintf("env: [{name: PORT, value: '%d'}]", port)
		return demoWorkload("Deployment", "web", recreate, image, "serve", env, "") + serviceFor("web", "web", port)
	}
	db := func(image string) string { return demoWorkload("StatefulSet", "db", "", image, "serve", "", "") }
	label := func(app string) string {
		return strings.ReplaceAll(demoWorkload("Deployment", "label", "", demoImage, "serve", "", ""), "app: label", "app: "+app) + serviceFor("label", app, 8080)
	}
	key := func(key string) string {
		return configMap("settings", key+": hello") + demoWorkload("Deployment", "key", "", demoImage, "serve", greeting, "")
	}
	shop := func(image string) {
		n.write("shop/kustomization.yaml", "{resources: [shop.yaml], images: [{name: holdfast.local/demo, newName: '"+image+"'}]}\n")
	}
	n.write("web.yaml", web(demoImage, 8080))
	n.write("db.yaml", db(demoImage))
	n.write("label.yaml", label("label"))
	n.write("key.yaml", key("greeting"))
	if err := os.Mkdir(filepath.Join(n.root, "manifests", "shop"), 0o755); err != nil {
		t.Fatal(err)
	}
	shop("holdfast.local/demo")
	n.write("shop/shop.yaml", demoWorkload("Deployment", "shop", recreate, demoImage, "serve", "", ""))
	state := func() (text string) {
		for _, app := range []string{"web", "db", "label", "key", "shop"} {
			text += n.waitForApp(app)
		}
		return text + n.kubectl("get", "service/web", "service/label", "configmap/settings", "-o", "jsonpath={..targetPort} {..selector} {.items[*].data}")
	}
	before := state()

	candidates := t.TempDir()
	writeFile(t, candidates+"/label.yaml", label("renamed"))
	writeFile(t, candidates+"/key.yaml", key("greting"))
	out, _ := n.try("diff", candidates+"/label.yaml", candidates+"/key.yaml")
	if err := containsAll(out, "Rejected:", "spec.selector", "immutable", `has no key "greeting"`, "not applied while its application is held"); err != nil {
		t.Errorf("diff: %v", err)
	}

	n.write("web.yaml", web(next, 8081)+configMap("added", "a: b"))
	n.write("db.yaml", db(absentImage))
	n.write("label.yaml", label("renamed"))
	n.write("key.yaml", key("greting"))
	shop("127.0.0.1:9/absent")
	allAreHeld := func() {
		t.Helper()
		n.waitForFileProblem(health.ManifestNotApplied, "web.yaml", "web.yaml:3", "containers[0].image", next, "stays at revision")
		n.waitForFileProblem(health.ManifestNotApplied, "db.yaml", "lastest")
		n.waitForFileProblem(health.ManifestNotApplied, "label.yaml", "spec.selector", "immutable")
		n.waitForFileProblem(health.ManifestNotApplied, "key.yaml", `ConfigMap default/settings has no key "greeting"`)
		n.waitForFileProblem(health.ManifestNotApplied, "shop/kustomization.yaml", "absent")
		n.awaitAbsent("configmap/added")
		if got := state(); got != before {
			t.Fatalf("the applications have changed:\ngot  %s\nwant %s", got, before)
		}
	}
	allAreHeld()
	n.stopAgent()
	n.up()
	allAreHeld()

	// Each edit is applied once its cause is gone, or is withdrawn.
	n.dropImage("next.tar", demoArchive(t, next))
	n.waitForApp("web", next)
	n.awaitOutput("kubectl get service web -o yaml", "8081")
	n.kubectl("delete", "deployment", "label")
	n.waitForApp("renamed")
	n.awaitOutput("kubectl get service label -o yaml", "app: renamed")
	n.write("db.yaml", db(demoImage))
	n.write("key.yaml", key("greeting"))
	shop("holdfast.local/demo")
	n.eventually("no problem is left", n.hasErrors())
}

// TestCorrectionsTakeEffect corrects workloads whose first version could never start.
func TestCorrectionsTakeEffect(t *testing.T) {
	t.Parallel()
	const never = "restartPolicy: Never"
	n := newIsolatedHost(t).startNode(t)
	backup := func(image string) string {
		return demoWorkload("CronJob", "backup", "schedule: '* * * * *', concurrencyPolicy: Forbid", image, "echo, done", "", never)
	}
	write := func(image string) {
		n.write("db.yaml", demoWorkload("StatefulSet", "db", "", image, "serve", "", ""))
		n.write("backup.yaml", backup(image))
		n.write("import.yaml", demoWorkload("Job", "import", "", image, "echo, done", "", never))
	}
	busy := func(version string) string {
		return demoWorkload("CronJob", "busy", "schedule: '* * * * *', concurrencyPolicy: Forbid", demoImage, "sleep, forever", "env: [{name: V, value: "+version+"}]", never)
	}
	write(absentImage)
	n.write("busy.yaml", busy("one"))
	n.kubectlIn(demoWorkload("StatefulSet", "by-hand", "", absentImage, "serve", "", ""), "apply", "-f", "-")
	for _, app := range []string{"db", "backup", "import", "by-hand"} {
		n.awaitOutput("kubectl get pods -l app="+app, "ImagePull")
	}
	running := n.waitForApp("busy")

	n.kubectl("set", "image", "statefulset/by-hand", "main="+demoImage)
	n.write("busy.yaml", busy("two"))
	write(demoImage)
	n.waitForApp("db", demoImage)
	n.awaitOutput("kubectl logs job/import", "done")
	n.awaitOutput("kubectl get cronjob backup -o yaml", "lastSuccessfulTime")
	if got := n.waitForApp("busy"); got != running {
		t.Errorf("the Job that ran was replaced: got %s, want %s", got, running)
	}
	if got := n.pod("by-hand-0").Spec.Containers[0].Image; got != absentImage {
		t.Errorf("the pod of a StatefulSet from kubectl was replaced, and has the image %s", got)
	}

	n.write("backup.yaml", backup(absentImage))
	n.waitForFileProblem(health.ManifestNotApplied, "backup.yaml", "lastest")
	n.awaitOutput("kubectl get cronjob backup -o yaml", "image: "+demoImage)
}

// serveWebhook records the bodies of requests to port 8099 of a namespace, and returns their reader.
func (ns netns) serveWebhook(t *testing.T) (received func() string) {
	var mu sync.Mutex
	var bodies strings.Builder
	ns.serveOn(t, "127.0.0.1:8099", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mu.Lock()
		defer mu.Unlock()
		bodies.Write(body)
	}))
	return func() string {
		mu.Lock()
		defer mu.Unlock()
		return bodies.String()
	}
}

func (ns netns) serveOn(t *testing.T, address string, handler http.Handler) {
	var listener net.Listener
	ns.do(t, func() (err error) {
		listener, err = net.Listen("tcp4", address)
		return err
	})
	server := &http.Server{Handler: handler}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
}

// TestRollback makes edits that pass the checks and then fail, all at once.
func TestRollback(t *testing.T) {
	t.Parallel()
	const (
		crash   = "cat, /top-secret" // the log names the file
		port    = "env: [{name: PORT, valueFrom: {configMapKeyRef: {name: port, key: port}}}]"
		restart = `holdfast.dev/restart-on-change: "true"`
	)
	host := newIsolatedHost(t)
	received := host.host.serveWebhook(t)
	n := host.startNode(t, `notifications: {urls: ["generic+http://127.0.0.1:8099/hook?template=json"]}`)
	deployment := func(name, args, container string) string {
		return demoWorkload("Deployment", name, recreate, demoImage, args, container, "")
	}
	statefulSet := func(name, args, container string) string {
		return demoWorkload("StatefulSet", name, claimedData, demoImage, args, mountsData+", "+container, "")
	}
	configured := func(value string) string {
		return annotated(deployment("config", "serve", port+", "+readiness), restart) + configMap("port", "port: '"+value+"'")
	}
	renamed := strings.Replace(deployment("rename", crash, ""), "name: rename", "name: renamed", 1)
	edits := []struct {
		app, good, bad string
		code           health.Code
		cause          []string
	}{
		{
			"crash", deployment("crash", "serve", "") + serviceFor("crash", "crash", 8080), deployment("crash", crash, "") + serviceFor("crash", "crash", 9),
			health.RolledBack,
			[]string{"Deployment default/crash", "keeps exiting with code 1", "top-secret"},
		},
		{
			"huge", deployment("huge", "serve", ""), deployment("huge", "serve", "resources: {requests: {memory: 1Pi}}"),
			health.ManifestNotApplied,
			[]string{"could not start", "1Pi of memory"},
		},
		{"config", configured("8080"), configured("eighty"), health.RolledBack, []string{"keeps exiting"}},
		{"rename", deployment("rename", "serve", ""), renamed, health.RolledBack, []string{"Deployment default/renamed"}},
		{
			"unstarted", statefulSet("unstarted", "serve", ""), statefulSet("unstarted", "serve", "command: [/absent]"),
			health.RolledBack,
			[]string{"cannot start", "/absent"},
		},
		{
			"data", statefulSet("data", "serve", ""), statefulSet("data", crash, ""),
			health.RolloutFailed,
			[]string{"may have changed the data", `"holdfast rollback data"`, "top-secret"},
		},
	}
	for _, edit := range edits {
		n.write(edit.app+".yaml", edit.good)
	}
	for _, edit := range edits {
		n.waitForApp(edit.app)
	}
	if out, err := n.try("rollback", "data.yaml"); err == nil || !strings.Contains(out, "nothing to roll back") {
		t.Errorf("a rollback without an edit: %v, %s", err, out)
	}

	edited := time.Now()
	for _, edit := range edits {
		n.write(edit.app+".yaml", edit.bad)
	}
	verify := func() {
		t.Helper()
		for _, edit := range edits {
			p := n.waitForFileProblem(edit.code, edit.app+".yaml", edit.cause...)
			if !p.IsError() {
				t.Errorf("only a warning: %v", p)
			}
			if edit.code != health.RolloutFailed {
				n.waitForApp(edit.app, "Args:[serve]")
			}
			t.Logf("%s: %s after %v", edit.app, edit.code, p.Since.Sub(edited).Round(time.Second))
		}
		n.awaitOutput("kubectl get service/crash configmap/port -o yaml", "targetPort: 8080", `port: "8080"`)
		n.awaitOutput("kubectl get statefulset data -o yaml", "/top-secret")
	}
	verify()
	n.eventually("the rollback is announced", func() error {
		n.report() // evaluates the problems
		return containsAll(received(), "RolledBack", "crash.yaml")
	})
	if public := received(); strings.Contains(public, "top-secret: no such file") {
		t.Errorf("a container's log has left the host: %s", public)
	}

	before := n.waitForApp("crash")
	kill(t, n.report().PID)
	n.up()
	verify()
	if got := n.waitForApp("crash"); got != before {
		t.Errorf("the restart of the agent has replaced a container: got %s, want %s", got, before)
	}

	n.holdfast("rollback", filepath.Join(n.root, "manifests", "data.yaml"))
	n.waitForFileProblem(health.RolledBack, "data.yaml")
	n.waitForApp("data", "Args:[serve]")

	for _, edit := range edits[1:] {
		n.write(edit.app+".yaml", edit.good)
	}
	n.write("crash.yaml", deployment("crash", "serve", "env: [{name: V, value: corrected}]"))
	n.waitForApp("crash", "corrected")
	n.eventually("no problem is left", n.hasErrors())
}

// TestRollbacksAreChecked makes bad edits whose plain reversal would do harm, or would not work.
func TestRollbacksAreChecked(t *testing.T) {
	t.Parallel()
	const (
		broken   = "command: [/absent], "
		oldImage = "127.0.0.1:9/demo:old"
	)
	n := newIsolatedHost(t).startNode(t)
	app := func(name, container string) string {
		return demoWorkload("Deployment", name, recreate, demoImage, "serve", container, "")
	}
	uses := func(name, key string) string {
		return fmt.Sprintf("env: [{name: V, valueFrom: {configMapKeyRef: {name: %s, key: %s}}}]", name, key)
	}
	store := func(replicas string) string {
		spec := claimedData + ", persistentVolumeClaimRetentionPolicy: {whenScaled: Delete}, replicas: " + replicas
		return demoWorkload("StatefulSet", "store", spec, demoImage, "serve", mountsData, "")
	}
	policy := func(name, selector string) string {
		return fmt.Sprintf("---\n{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: %s}, spec: {podSelector: {%s}}}\n", name, selector)
	}
	const quota = "---\n{apiVersion: v1, kind: ResourceQuota, metadata: {name: q, namespace: limited}, spec: {hard: {requests.memory: 1Gi}}}\n"
	limited := "---\n{apiVersion: v1, kind: Namespace, metadata: {name: limited}}\n"
	inLimited := func(doc string) string {
		return strings.Replace(doc, "metadata: {", "metadata: {namespace: limited, ", 1)
	}
	edits := []struct {
		name, good, bad string
		code            health.Code // none if the edit stays
		cause           string
	}{
		{"scale", store("1") + app("scale", ""), store("2") + app("scale", broken), health.RolloutFailed, "may have changed the data"},
		{"shared", configMap("shared", "old: a"), configMap("shared", "old: a, new: b"), "", ""},
		{"healthy", app("healthy", uses("shared", "old")), app("healthy", uses("shared", "new")), "", ""},
		{"faulty", app("faulty", uses("shared", "old")), app("faulty", broken+uses("shared", "new")), health.RolledBack, "/absent"},
		{"pair-config", configMap("pair", "old: a"), configMap("pair", "new: a"), "", ""},
		{"pair", app("pair", uses("pair", "old")), app("pair", broken+uses("pair", "new")), health.RolledBack, "/absent"},
		{"quota", limited + inLimited(app("quota", "")), limited + quota + inLimited(app("quota", broken)), health.RolledBack, "cannot"},
		{"fenced", app("fenced", ""), app("fenced", broken) + policy("fenced", "matchLabels: {app: fenced}"), health.RolledBack, "/absent"},
		{
			"guard", app("guard", ""), app("guard", broken) + policy("guard", "matchExpressions: [{key: app, operator: In, values: [guard, store]}]"),
			health.RolledBack, "/absent",
		},
		{"gone", app("gone", uses("by-hand", "k")), app("gone", broken), health.RolloutFailed, "ConfigMap default/by-hand does not exist"},
		{
			"image", strings.Replace(strings.Replace(app("image", ""), demoImage, oldImage, 1), "IfNotPresent", "Never", 1), app("image", broken),
			health.RolloutFailed, "127.0.0.1:9/demo@sha256:",
		},
		{
			"frozen", configMap("frozen", "k: a") + app("frozen", ""), strings.Replace(configMap("frozen", "k: b"), " data:", " immutable: true, data:", 1) + app("frozen", broken),
			health.RolloutFailed, "cannot be restored: ConfigMap default/frozen",
		},
		{
			"selector", app("selector", ""), strings.ReplaceAll(app("selector", broken), "app: selector", "app: selected"),
			health.RolloutFailed, "cannot be restored: Deployment default/selector",
		},
		{"kind", app("kind", ""), demoWorkload("StatefulSet", "kind", "", demoImage, "serve", broken, ""), health.RolledBack, "StatefulSet default/kind"},
	}
	n.kubectl("create", "configmap", "by-hand", "--from-literal=k=v")
	n.dropImage("old.tar", demoArchive(t, oldImage))
	for _, edit := range edits {
		n.write(edit.name+".yaml", edit.good)
	}
	for _, name := range []string{"store", "scale", "healthy", "faulty", "pair", "fenced", "guard", "gone", "image", "frozen", "selector", "kind"} {
		n.waitForApp(name)
	}
	n.awaitOutput("kubectl get deployment quota -n limited", "1/1")

	for _, edit := range edits {
		n.write(edit.name+".yaml", edit.bad)
	}
	n.awaitOutput("kubectl get deployment gone -o yaml", "/absent")
	n.kubectl("delete", "configmap", "by-hand")
	n.waitForFileProblem(health.ManifestNotApplied, "selector.yaml", "immutable")
	n.kubectl("delete", "deployment", "selector")
	if err := os.Remove(filepath.Join(n.root, "images", "old.tar")); err != nil {
		t.Fatal(err)
	}
	n.eventually("the old image is removed", func() error {
		out, err := n.try("image", "rm", oldImage)
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	for _, edit := range edits {
		if edit.code != "" {
			n.waitForFileProblem(edit.code, edit.name+".yaml", edit.cause)
		}
	}
	for _, name := range []string{"faulty", "pair", "fenced", "guard", "kind"} {
		n.waitForApp(name, "Command:[]")
	}
	n.awaitOutput("kubectl get deployment quota -n limited", "1/1")
	n.prints("", "get", "networkpolicies", "-o", "jsonpath={.items[*].metadata.name}")
	n.prints("b", "get", "configmap", "shared", "-o", "jsonpath={.data.new}")
	if out, err := n.try("rollback", "gone.yaml"); err == nil || !strings.Contains(out, "by-hand does not exist") {
		t.Errorf("a rollback to a version that cannot start: %v, %s", err, out)
	}

	n.holdfast("rollback", "scale.yaml")
	n.waitForApp("scale", "Command:[]")
	n.awaitOutput("kubectl get statefulset store", "1/1")
	for _, name := range []string{"faulty", "pair"} {
		config := map[string]string{"faulty": "shared", "pair": "pair"}[name]
		n.write(name+".yaml", app(name, uses(config, "new")))
		n.waitForApp(name, "Key:new")
	}
	n.prints("Bound", "get", "pvc", "data-store-1", "-o", "jsonpath={.status.phase}{.metadata.ownerReferences}{.metadata.deletionTimestamp}")
}

// testRestartOnChange changes a ConfigMap in a file, and a Secret with kubectl.
func testRestartOnChange(t *testing.T, n *node) {
	const env = "envFrom: [{configMapRef: {name: settings}}, {secretRef: {name: login}}]"
	n.kubectl("create", "secret", "generic", "login", "--from-literal=PASSWORD=first")
	n.write("settings.yaml", configMap("settings", "GREETING: hello"))
	n.write("web.yaml", annotated(demoWorkload("Deployment", "web", recreate, demoImage, "serve", env, ""), `holdfast.dev/restart-on-change: "true"`))
	n.write("plain.yaml", annotated(demoWorkload("Deployment", "plain", recreate, demoImage, "serve", env, ""), `holdfast.dev/restart-on-change: "false"`))
	n.waitForApp("web")
	plain := n.waitForApp("plain")

	n.write("settings.yaml", configMap("settings", "GREETING: bonjour"))
	n.awaitOutput("kubectl exec deployment/web -- /demo env", "bonjour")
	n.kubectl("patch", "secret", "login", "-p", `{"stringData": {"PASSWORD": "second"}}`)
	n.awaitOutput("kubectl exec deployment/web -- /demo env", "second")

	// New pods could not start without the Secret, so the present one stays, also for the next agent.
	web := n.waitForApp("web")
	n.kubectl("delete", "secret", "login")
	n.stopAgent()
	n.write("later.yaml", configMap("later", "a: b"))
	n.up()
	n.awaitOutput("kubectl get configmaps", "later")
	n.prints("3", "get", "deployment", "web", "-o", "jsonpath={.metadata.annotations.deployment\\.kubernetes\\.io/revision}")
	if got, want := n.waitForApp("web")+n.waitForApp("plain"), web+plain; got != want {
		t.Errorf("containers: got %s, want %s", got, want)
	}
}

// TestGoodEditsAreNotRolledBack makes edits that take longer than a definite failure may.
func TestGoodEditsAreNotRolledBack(t *testing.T) {
	t.Parallel()
	const (
		slowImage = "127.0.0.1:5000/app:1"
		version   = "env: [{name: V, value: new}]"
		// longEnough is well above the time for which a container may keep crashing.
		longEnough = 80 * time.Second
	)
	host := newIsolatedHost(t)
	images := registry.New()
	for _, req := range pushes(t, "app", "1", demoArchive(t, slowImage)) {
		images.ServeHTTP(httptest.NewRecorder(), req)
	}
	released, release := context.WithCancel(t.Context())
	defer release()
	host.host.serveOn(t, "127.0.0.1:5000", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/blobs/") {
			<-released.Done()
		}
		images.ServeHTTP(w, r)
	}))
	n := host.newNode(t)
	n.flags = configFlags(t, "kubelet: {resolvConf: "+host.resolvConf+", crashLoopBackOff: {maxContainerRestartPeriod: 10s}}")
	n.up()

	initContainer := func(args string) string {
		return fmt.Sprintf("initContainers: [{name: init, image: %q, imagePullPolicy: IfNotPresent, args: [%s]}]", demoImage, args)
	}
	client := func(pod string) string {
		return demoWorkload("Deployment", "client", recreate, demoImage, "serve", version, pod)
	}
	n.write("migrate.yaml", demoWorkload("Deployment", "migrate", recreate, demoImage, "serve", "", ""))
	n.write("pull.yaml", demoWorkload("Deployment", "pull", recreate, demoImage, "serve", "", ""))
	n.write("client.yaml", client(""))
	n.write("busy.yaml", demoWorkload("Deployment", "busy", "replicas: 3", demoImage, "burn, cpu", "resources: {limits: {cpu: 50m}}", ""))
	for _, app := range []string{"migrate", "client", "busy"} {
		n.waitForApp(app)
	}
	n.waitForRollouts("deployment/busy")
	oldPull := n.waitForApp("pull")

	// The client's new pod crashes until the database of the same revision has started.
	database := demoWorkload("Deployment", "db", "", demoImage, "serve", readiness, initContainer("sleep, "+longEnough.String())) + serviceFor("db", "db", 8080)
	n.write("client.yaml", client(initContainer("get, 'http://db:8080'"))+database)

	n.write("migrate.yaml", demoWorkload("Deployment", "migrate", recreate, demoImage, "serve", version, initContainer("sleep, "+longEnough.String())))
	n.write("pull.yaml", demoWorkload("Deployment", "pull", recreate, slowImage, "serve", version, ""))
	n.write("busy.yaml", demoWorkload("Deployment", "busy", "replicas: 3", demoImage, "burn, cpu", version+", resources: {limits: {cpu: 50m}}", ""))
	n.eventually("the edit waits for its image", func() error {
		out, _ := n.try("status", "pull") // The exit code is not of interest.
		return containsAll(out, "Checking", "waits until its images have been pulled")
	})
	n.waitForApp("migrate", "Value:new")
	if got := n.waitForApp("pull"); got != oldPull {
		t.Errorf("the pod has not waited for the pull: got %s, want %s", got, oldPull)
	}
	if restarts := n.podsOfApp("client")[0].Status.InitContainerStatuses; len(restarts) == 0 || restarts[0].RestartCount < 2 {
		t.Errorf("the client has not kept crashing: %+v", restarts)
	}

	release()
	for _, app := range []string{"pull", "client", "busy"} {
		n.waitForApp(app, "Value:new")
	}
	n.waitForTrials()
	if log := read(t, filepath.Join(n.root, "logs", "holdfast.log")); strings.Contains(log, "rolling back") || strings.Contains(log, "a revision has failed") {
		t.Errorf("an edit has counted as failed:\n%s", log)
	}
}

// One change breaks both a workload and a ConfigMap that it shares with another application.
func testRollbackOfSharedObject(t *testing.T, n *node) {
	write := func(command, container string) {
		const uses = "envFrom: [{configMapRef: {name: shared}}], "
		user := demoWorkload("Deployment", "user", "strategy: {type: Recreate}", demoImage, "serve", uses+container, "")
		n.write("user.yaml", annotated(user, "holdfast.dev/progress-deadline: 20s"))
		n.write("other.yaml", annotated(demoWorkload("Deployment", "other", "", demoImage, "serve", uses, ""), `holdfast.dev/restart-on-change: "false"`))
		n.write("shared.yaml", configMap("shared", "COMMAND: "+command))
	}
	write("/demo", `command: ["$(COMMAND)"]`)
	n.waitForApp("user")
	other := n.waitForApp("other")

	write("/typo", "command: [/absent]")
	n.awaitState("user", "RolledBack", "/absent")
	n.awaitState("shared", "RolledBack", "Deployment default/user")
	n.waitForApp("user", "$(COMMAND)")
	if got := n.waitForApp("other"); got != other {
		t.Errorf("the other application was restarted: %s, then %s", other, got)
	}
}
