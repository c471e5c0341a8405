//go:build full

package e2e

import (
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// withoutTrial makes a revision good as soon as it is applied.
func withoutTrial(manifest string) string {
	return strings.Replace(manifest, "metadata: {", `metadata: {annotations: {holdfast.dev/wait: "false"}, `, 1)
}

// followHint runs the last command that a message quotes, as it is printed, and returns the output.
func followHint(n *node, message string) string {
	n.t.Helper()
	message, _, _ = strings.Cut(message, "\nIn that command, write") // The shell has the root directory in its environment.
	commands := remedyCommand.FindAllStringSubmatch(message, -1)
	if len(commands) == 0 {
		n.t.Fatalf("no command in %q", message)
	}
	return n.mustShell(commands[len(commands)-1][1])
}

// TestCommandNames runs every command that takes a name with every form of name.
func TestCommandNames(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.upWith("")
	deployment := func(name string) string { return demoWorkload("Deployment", name, "", demoImage, "serve", "", "") }
	dir := filepath.Join(n.root, "manifests", "blog")
	n.mustShell("mkdir " + dir)
	// The application has a workload of its own name, and one in another namespace.
	n.write("blog/web.yaml", withoutTrial(deployment("blog")))
	n.write("blog/cache.yaml", "{apiVersion: v1, kind: Namespace, metadata: {name: store}}\n"+strings.Replace(deployment("cache"), "metadata: {", "metadata: {namespace: store, ", 1))
	n.write("wiki.yaml", withoutTrial(deployment("wiki")))
	n.holdfast("wait", "blog", "wiki")
	pod := n.kubectl("get", "pods", "-n", "store", "-o", "jsonpath={.items[0].metadata.name}")

	const application, workload, onePod = 0, 1, 2
	names := []struct {
		text string
		kind int
	}{
		{pod, onePod},
		{"pod/" + pod, onePod},
		{"cache", workload},
		{"blog/cache", workload},
		{"store/cache", workload},
		{"deployment/cache", workload},
		{"blog", application},
		{"app/blog", application},
	}

	// A result is the exit code of a command, a text of its output, and one that the output must lack.
	type result struct {
		code       int
		has, lacks string
	}
	shown := result{has: "is part of the application blog"}
	tooLittle := func(command string) result { return result{code: 1, has: `run "holdfast ` + command + ` blog"`} }
	onlyCache := result{has: "cache-", lacks: "blog-"}
	// The results are by kind of name. The commands of a group run in turn for each name.
	type command struct {
		line    string
		results [3]result
	}
	for _, group := range [][]command{
		{
			{"status NAME", [3]result{{has: "blog/cache.yaml"}, shown, shown}},
			{"history NAME", [3]result{{has: "1 (applied)"}, shown, shown}},
			{"wait NAME", [3]result{{has: "blog is Good"}, {has: "blog is Good", lacks: "wiki"}, {has: "blog is Good"}}},
			{"logs NAME --follow=false", [3]result{{has: "cache-", lacks: "wiki-"}, onlyCache, onlyCache}},
			{"top pods NAME", [3]result{{has: "cache-", lacks: "wiki-"}, onlyCache, onlyCache}},
			{"top NAME", [3]result{{has: "cache-", lacks: "wiki-"}, onlyCache, onlyCache}},
			{"update NAME --dry-run", [3]result{{has: "No tag has moved"}, tooLittle("update"), tooLittle("update")}},
			{"rollback NAME", [3]result{{code: 1, has: "no earlier revision"}, tooLittle("rollback"), tooLittle("rollback")}},
			{"pause NAME", [3]result{{has: "blog is paused"}, tooLittle("pause"), tooLittle("pause")}},
			{"resume NAME", [3]result{{has: "blog follows"}, tooLittle("resume"), tooLittle("resume")}},
		},
		{
			{"restart NAME", [3]result{{has: "blog is restarting"}, {has: "Pod store/cache-", lacks: "blog-"}, {has: "Pod store/" + pod}}},
			{"stop NAME", [3]result{{has: "blog is stopped"}, {has: "Deployment store/cache is stopped"}, {code: 1, has: `run "holdfast stop blog/cache"`}}},
			{"start NAME", [3]result{{has: "blog is started"}, {has: "Deployment store/cache is started"}, {code: 1, has: `run "holdfast start blog/cache"`}}},
		},
	} {
		for _, name := range names {
			for _, c := range group {
				line, want := strings.Replace(c.line, "NAME", name.text, 1), c.results[name.kind]
				if want.has == onlyCache.has {
					n.awaitOutput(line, want.has) // The pod may have no log line or measurement yet.
				}
				if out := n.wantResult(line, want.code, want.has); want.lacks != "" && strings.Contains(out, want.lacks) {
					t.Errorf("holdfast %s: want no %q in:\n%s", line, want.lacks, out)
				}
			}
			n.holdfast("wait", "blog")
		}
	}

	n.subtest("a directory", func(t *testing.T) {
		draft := t.TempDir()
		n.mustShell("cp " + dir + "/* " + draft + "; sed -i s/serve/sleep/ " + draft + "/web.yaml")
		n.wantResult("diff "+dir, 0, "3 objects unchanged")
		n.wantResult("diff "+draft, 1, "Application blog:\nUPDATE     Deployment default/blog", "Compared as the node's directory blog.\n2 objects unchanged")
		for _, path := range []string{dir, draft} {
			n.wantResult("check "+path, 0, "Application blog: 3 objects")
		}
	})

	n.subtest("a namespace", func(*testing.T) {
		n.awaitOutput("top pods blog -n store", "cache-")
		n.wantResult("top pods blog -n kube-public", 1, "not found")
		n.wantResult("top pods cahce", 1, "not found")
		n.awaitOutput("top pods blog --window 1d", "WORKLOAD", "blog", "cache")
		n.wantResult("stop cache -n default", 1, "in namespace default")
		n.wantResult("__complete stop blog/", 0, "blog/cache")
		n.wantResult("restore blog", 1, "--application")
	})

	n.subtest("the hints of errors and results work", func(*testing.T) {
		n.kubectlIn(deployment("manual"), "apply", "-f", "-")
		for _, step := range []struct {
			command string
			code    int
			want    string // in the output of the hint
		}{
			{"pause cache", 1, "blog is paused"},
			{"pause blog", 0, "blog follows its files"},
			{"stop cache -n store", 0, "Deployment store/cache is started"},
			{"stop wiki", 0, "wiki is started"},
			{"start wiki", 0, "wiki is Good"},
			{"rollback blog 9", 1, "1 (applied)"},
			{"rollback blog x", 1, "1 (applied)"},
			{"stop manual", 1, "scaled"},
			{"start manual", 1, "scaled"},
			{"stop", 1, "Removes the workloads"},
			{"stauts", 1, "Everyday commands"},
			{"ps", 1, "cache-"},
			{"restart blog", 0, "blog is Good"},
		} {
			n.wantOutput(followHint(n, n.wantResult(step.command, step.code)), step.want)
		}
	})

	n.subtest("applications become one", func(t *testing.T) {
		n.write("wiki.yaml", withoutTrial(demoWorkload("Deployment", "wiki", "", demoImage, "serve", "env: [{name: A}]", "")))
		n.holdfast("wait", "wiki")
		draft := t.TempDir()
		n.mustShell("cp -r " + dir + " " + draft + "; cp " + dir + "/../wiki.yaml " + draft + "/blog")
		n.wantResult("diff "+draft, 0, "The applications blog and wiki become the one application blog")

		n.mustShell("mv " + dir + "/../wiki.yaml " + dir)
		n.awaitOutput("status", "The files of wiki moved into the application blog")
		n.wantResult("history wiki", 0, "Their earlier revisions are gone")
		n.wantResult("rollback blog", 1, "the last change was one of application wiki")
	})
}

// TestStopOneWorkload stops and starts the workloads of an application of files, and of a chart, one by one.
func TestStopOneWorkload(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	objects := func(app string) (text string) {
		for _, name := range []string{"a", "b", "c"} {
			text += demoWorkload("Deployment", app+"-"+name, "", demoImage, "serve", "", "") + serviceFor(app+"-"+name, app+"-"+name, 8080)
		}
		return text
	}
	source := t.TempDir()
	n.mustShell("mkdir " + source + "/templates")
	writeFile(t, source+"/Chart.yaml", "{apiVersion: v2, name: app, version: 1.0.0}")
	writeFile(t, source+"/templates/app.yaml", "# The wiki.\n"+objects("wiki"))
	chart := base64.StdEncoding.EncodeToString(readBytes(t, n.packageChart(source)))
	n.write("wiki.yaml", withoutTrial("{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: wiki}, spec: {chartContent: "+chart+"}}\n"))
	n.write("shop.yaml", withoutTrial(objects("shop")))
	n.holdfast("wait", "shop", "wiki")

	both := func(command, text string) {
		n.t.Helper()
		for _, app := range []string{"shop", "wiki"} {
			n.wantResult(strings.ReplaceAll(command, "APP", app), 0, strings.ReplaceAll(text, "APP", app))
		}
	}
	exist := func(want string) {
		n.t.Helper()
		n.prints(want, "get", "deployments", "-o", "jsonpath={.items[*].metadata.name}")
	}

	both("stop APP-a", "The rest of APP keeps running")
	both("stop APP-b", "is stopped")
	n.wantResult("restart shop-a", 1, `run "holdfast start shop/shop-a"`)
	n.holdfast("restart")
	both("start APP-a", "also starts Deployment default/APP-b")
	exist("shop-a shop-c wiki-a wiki-c")
	both("status", "APP is paused, because you have stopped Deployment default/APP-b")

	both("stop APP-a", "is stopped")
	both("stop APP-c", "is stopped")
	both("wait", "APP is Stopped")
	both("start APP-b", "stays paused")
	exist("shop-b wiki-b")

	n.write("shop.yaml", withoutTrial(objects("shop"))+configMap("added", ""))
	n.repair(health.ManifestNotApplied, "added")
	both("start APP", "is started")
	both("wait APP", "APP is Good")
	exist("shop-a shop-b shop-c wiki-a wiki-b wiki-c")
}

func TestBackupList(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.upWith("")
	n.wantOutput(n.exits(1, "backup", "list"), "backups.repository")

	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("a password for this test"), 0o600); err != nil {
		t.Fatal(err)
	}
	n.stopAgent()
	n.upWith(fmt.Sprintf("backups: {repository: %q, passwordFile: %q}\n", t.TempDir(), password))
	n.holdfast("backup", "--now")
	n.wantOutput(n.holdfast("backup", "list"), n.openInstance().ID)
}
