//go:build full

package e2e

import (
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/gitserver"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// commitFiles holds the texts that a commit writes, by name.
type commitFiles = map[string]string

func overHTTPS(s *gitserver.Server, more string) string {
	return fmt.Sprintf("manifestRepository: {url: %q, tokenFile: %s, caFile: %s, interval: 2s, %s}", s.URL, s.TokenFile, s.CAFile, more)
}

func overSSH(s *gitserver.Server, more string) string {
	return fmt.Sprintf("manifestRepository: {url: %q, sshKeyFile: %s, knownHostsFile: %s, interval: 2s, %s}", s.SSHURL, s.SSHKeyFile, s.KnownHostsFile, more)
}

// TestFleet has three nodes follow one repository through bad commits.
func TestFleet(t *testing.T) {
	t.Parallel()
	s := gitserver.Start(t)
	emptyRegistry := httptest.NewServer(http.NotFoundHandler())
	defer emptyRegistry.Close()
	web := func(image, args string) commitFiles {
		return commitFiles{"common/web.yaml": demoWorkload("Deployment", "web", recreate, image, args, readiness, "")}
	}
	first := web(demoImage, "serve")
	names := []string{"shop-1", "shop-2", "shop-3"}
	for _, name := range names {
		first["nodes/"+name+"/site.yaml"] = configMap("site", "name: "+name)
	}
	s.Commit("first", first)

	var fleet []*node
	for i, name := range names {
		access := overHTTPS
		if i == 0 {
			access = overSSH
		}
		n := newNode(t)
		n.name = name
		n.flags = configFlags(t, access(s, `ref: main, paths: [common, "nodes/{node}"]`))
		n.up()
		fleet = append(fleet, n)
	}
	running := map[*node]string{}
	for _, n := range fleet {
		running[n] = n.waitForApp("web")
		n.awaitOutput("kubectl get configmap site -o yaml", "name: "+n.name, "git:nodes/"+n.name+"/site.yaml")
	}

	mistyped := s.Commit("mistyped image", web(emptyRegistry.Listener.Addr().String()+"/demo:lastest", "serve"))
	for _, n := range fleet {
		n.waitForCommit(mistyped)
		n.waitForFileProblem(health.ManifestNotApplied, "git:common/web.yaml", "lastest")
		if got := n.waitForApp("web"); got != running[n] {
			t.Errorf("%s: a mistyped image has replaced the containers", n.name)
		}
	}

	s.Commit("crash", web(demoImage, "cat, /absent"))
	for _, n := range fleet {
		n.waitForFileProblem(health.RolledBack, "git:common/web.yaml", "keeps exiting")
		n.waitForApp("web", "serve")
	}

	// An invalid file holds only its own application.
	repair := web(demoImage, "serve")
	repair["common/web.yaml"] = annotated(repair["common/web.yaml"], "repaired: 'yes'")
	repair["nodes/shop-2/site.yaml"] = strings.Replace(configMap("site", "name: x"), " data:", " dta:", 1)
	partly := s.Commit("repair", repair)
	fleet[0].waitForCommit(partly)
	fleet[1].waitForFileProblem(health.ManifestInvalid, "git:nodes/shop-2/site.yaml")
	fleet[1].wantResult("sources fetch", 4, partly[:12]+" (repair)", "git:nodes/shop-2/site.yaml:2", `did you mean "data"`)
	fleet[1].awaitOutput("kubectl get deployment web -o yaml", "repaired")
	fleet[1].awaitOutput("kubectl get configmap site -o yaml", "name: shop-2")

	repaired := s.Commit("repair shop-2", commitFiles{"nodes/shop-2/site.yaml": configMap("site", "name: shop-2")})
	for _, n := range fleet {
		n.waitForCommit(repaired)
		n.awaitOutput("kubectl get deployment web -o yaml", "repaired")
		n.waitForApp("web", "serve")
		n.eventually("no problem is left", n.hasErrors())
	}
}

// TestRepositoryLifecycle adds a repository to a node, and removes it again. No container restarts.
func TestRepositoryLifecycle(t *testing.T) {
	t.Parallel()
	s := gitserver.Start(t)
	web := demoWorkload("Deployment", "web", "", demoImage, "serve", "", "")
	static := demoPod("static", "serve", "")
	n := startNode(t)
	n.write("web.yaml", web)
	n.write("static.yaml", static)
	state := func() string { return n.waitForApp("web") + containers(n.running("static-"+n.name)) }
	before := state()
	isUndisturbed := func() {
		t.Helper()
		if got := state(); got != before {
			t.Fatalf("got the containers %s, want %s", got, before)
		}
	}
	restart := func(settings ...string) {
		n.stopAgent()
		n.flags = configFlags(t, settings...)
		n.up()
	}

	// The node starts although the server is away.
	first := s.Commit("first", commitFiles{"web.yaml": web, "static.yaml": static, "other.yaml": configMap("other", "a: b")})
	s.Away.Store(true)
	restart(overHTTPS(s, ""))
	n.waitForFileProblem(health.RepositoryUnreachable, "", "no commit has been applied yet")
	n.wantResult("sources fetch", 1, "fetch the manifest repository")
	s.Away.Store(false)
	n.wantResult("sources fetch", 0, first[:12])

	// Files move from the directory to the repository.
	n.waitForFileProblem(health.ManifestInvalid, "git:web.yaml", "web.yaml:2 already defines it")
	n.remove("web.yaml")
	n.remove("static.yaml")
	n.awaitOutput("kubectl get deployment web -o yaml", "git:web.yaml")
	n.eventually("the conflict ends", n.hasErrors())
	isUndisturbed()
	n.wantResult("diff", 0)
	n.wantResult("rollback git:web.yaml", 1, "name its application")

	empty := s.Commit("remove all", commitFiles{"web.yaml": "", "static.yaml": "", "other.yaml": ""})
	n.wantResult("diff --repository "+s.Work, 1, "Deployment default/web")
	n.waitForFileProblem(health.RevisionRejected, "", "sources fetch --confirm "+empty[:12])
	s.Git("reset", "--hard", first)
	s.Push()
	n.eventually("the rejection ends", n.hasErrors())

	// A backup has the revision.
	backup := filepath.Join(t.TempDir(), "node.tar.gz")
	n.holdfast("backup", backup)

	s.Away.Store(true)
	n.stopAgent()
	n.wantResult("sources", 3, first[:12], "git:web.yaml")
	writeFile(t, filepath.Join(n.root, "state", "manifest-repository.json"), "{")
	n.up()
	n.waitForFileProblem(health.RepositoryUnreachable, "", "is damaged")
	isUndisturbed()
	s.Away.Store(false)
	n.waitForCommit(first)

	// The repository leaves the settings, and one file returns to the directory.
	restart()
	n.waitForFileProblem(health.RepositoryDetached, "", "holdfast sources forget")
	isUndisturbed()
	n.write("web.yaml", web)
	n.waitForFileProblem(health.ManifestInvalid, "web.yaml", "git:web.yaml")
	n.wantResult("sources forget", 1, "Pod static", "--yes")
	deployment := n.waitForApp("web")
	n.wantResult("sources forget --yes", 0)
	n.eventually("the static pod stops", func() error {
		if pods := n.report().Pods; len(pods) != 1 {
			return fmt.Errorf("got %v", pods)
		}
		return nil
	})
	n.eventually("the conflict ends", n.hasErrors())
	if got := n.waitForApp("web"); got != deployment {
		t.Errorf("got the container %s, want %s", got, deployment)
	}

	// The restored node needs no server.
	s.Away.Store(true)
	n.holdfast("down")
	n.holdfast("restore", backup)
	n.flags = configFlags(t, overHTTPS(s, ""))
	n.up()
	n.waitForCommit(first)
	n.running("static-" + n.name)
	n.waitForApp("web")
}

// TestSOPS applies Secrets that sops has encrypted, from the directory and through kustomize from a repository.
func TestSOPS(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "sops")
	const (
		recipient = "age1vvf07z4fweyrhtt7p7k8886yfr5a3g07tsv0fa0waxmswldpppdscg4thy"
		identity  = "AGE-SECRET-KEY-1DMDVPP50PLAW4W6N6VJF8P39AZW2X3UDR63MRDG0RRNS6020YXDQJDMDYJ" // for tests only
		password  = "correct-horse"
	)
	encrypted := func(name, value string) string {
		t.Helper()
		secret := "apiVersion: v1\nkind: Secret\nmetadata: {name: " + name + "}\nstringData: {password: " + value + "}\n"
		out, err := run(t, secret, "sops", "--encrypt", "--age", recipient, "--encrypted-regex", "^(data|stringData)$",
			"--input-type", "yaml", "--output-type", "yaml", "/dev/stdin")
		if err != nil {
			t.Fatalf("sops: %v\n%s", err, out)
		}
		return out
	}
	s := gitserver.Start(t)
	first := s.Commit("first", commitFiles{"kustomization.yaml": "namePrefix: git-\nresources: [db.yaml]\n", "db.yaml": encrypted("db", password)})
	keyFile := filepath.Join(t.TempDir(), "age.key")
	n := newNode(t)
	n.flags = configFlags(t, overHTTPS(s, ""), "security: {encryptSecrets: true, sopsAgeKeyFile: "+keyFile+"}")
	n.up()
	hasValue := func(name, value string) {
		t.Helper()
		n.eventually(name+" has its value", func() error {
			out, _ := n.tryKubectl("", "get", "secret", name, "-o", "go-template={{.data.password | base64decode}}")
			return containsAll(out, value)
		})
	}

	n.write("db.yaml", encrypted("db", password))
	n.wantResult("check "+s.Work+" "+filepath.Join(n.root, "manifests"), 0)
	n.waitForFileProblem(health.ManifestInvalid, "db.yaml", "cannot be decrypted", keyFile)
	n.waitForFileProblem(health.ManifestInvalid, "git:kustomization.yaml", "cannot be decrypted")
	writeFile(t, keyFile, identity+"\n")
	n.waitForCommit(first)
	hasValue("db", password)
	hasValue("git-db", password)

	edited := filepath.Join(t.TempDir(), "db.yaml")
	writeFile(t, edited, encrypted("db", password+"-2"))
	if out := n.wantResult("diff "+edited, 1, "Secret default/db", "***"); strings.Contains(out, password) || strings.Contains(out, "ENC[") {
		t.Errorf("diff prints a value:\n%s", out)
	}
	n.write("db.yaml", encrypted("db", password+"-2"))
	hasValue("db", password+"-2")

	// Without sops, the Secrets are retained.
	n.stopAgent()
	n.env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin"}
	n.up()
	n.waitForFileProblem(health.ManifestInvalid, "db.yaml", "sops is not installed")
	n.waitForFileProblem(health.ManifestInvalid, "git:kustomization.yaml", "sops is not installed")
	hasValue("db", password+"-2")
	hasValue("git-db", password)

	// The state files hold ciphertext even when the node no longer encrypts them itself.
	n.stopAgent()
	n.flags = configFlags(t, overHTTPS(s, ""), "security: {encryptSecrets: false}")
	n.up()
	n.eventually("the state is decrypted", func() error {
		stored, _ := os.ReadFile(filepath.Join(n.root, "state", "manifest-repository.json"))
		return containsAll(string(stored), "ENC[AES256_GCM,")
	})
	for _, dir := range []string{"state", "logs"} {
		err := filepath.WalkDir(filepath.Join(n.root, dir), func(path string, _ fs.DirEntry, _ error) error {
			if text, _ := os.ReadFile(path); strings.Contains(string(text), password) {
				return fmt.Errorf("%s holds the plaintext", path)
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	}
}

// TestIdleRepository measures the traffic of polls and heartbeats, with the headers of IP and TCP.
func TestIdleRepository(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "nft")
	host := newIsolatedHost(t)
	s := gitserver.StartIn(t, string(host.host))
	commit := s.Commit("first", commitFiles{"a.yaml": configMap("a", "b: c")})

	var beats atomic.Int64
	var lastBeat atomic.Value
	monitor := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		lastBeat.Store(string(body))
		beats.Add(1)
	}))
	listener, err := testenv.ListenIn(t.Context(), string(host.host))
	if err != nil {
		t.Fatal(err)
	}
	_ = monitor.Listener.Close()
	monitor.Listener = listener
	monitor.Config.SetKeepAlivesEnabled(false) // no connection lasts for the default interval
	monitor.StartTLS()
	defer monitor.Close()

	n := host.newNode(t, overHTTPS(s, "ref: main"), "notifications: {heartbeatURL: '"+monitor.URL+"', heartbeatInterval: 10s, heartbeatState: true}")
	n.env = append(n.env, "SSL_CERT_FILE="+s.CAFile) // all servers of httptest have one certificate
	n.up()
	n.eventually("the heartbeat has the commit", func() error { return containsAll(fmt.Sprint(lastBeat.Load()), commit) })

	stateFile := filepath.Join(n.root, "state", "manifest-repository.json")
	before, err := os.Stat(stateFile)
	if err != nil {
		t.Fatal(err)
	}
	// measure returns the bytes of one request to a server, averaged over a number of requests.
	measure := func(serverURL string, requests *atomic.Int64, count int64) int64 {
		u, _ := url.Parse(serverURL)
		table := "inet meter" + u.Port()
		awaitRequests := func(count int64) {
			goal := requests.Load() + count
			testkit.Until(t, "the node sends requests", func() bool { return requests.Load() >= goal })
		}
		awaitRequests(1)
		first := requests.Load()
		rules := fmt.Sprintf("table %s {\ncounter traffic {}\nchain out {\ntype filter hook output priority 0\ntcp sport %[2]s counter name traffic\ntcp dport %[2]s counter name traffic\n}\n}\n", table, u.Port())
		if out, err := n.run(rules, "nft", "-f", "-"); err != nil {
			t.Fatalf("nft: %v\n%s", err, out)
		}
		awaitRequests(count)
		out, _ := n.run("", "nft", "list counter "+table+" traffic")
		_, counted, _ := strings.Cut(out, "bytes ")
		var bytes int64
		if _, err := fmt.Sscan(counted, &bytes); err != nil {
			t.Fatalf("nft: %v\n%s", err, out)
		}
		return bytes / (requests.Load() - first)
	}
	poll := measure(s.URL, &s.Connections, 10)
	beat := measure(monitor.URL, &beats, 2)

	// A public server's certificates are larger than the test's one.
	const largerChain, requestsPerDay = 2500, 24 * 12
	perDay := (poll + beat) * requestsPerDay
	withChains := perDay + 2*largerChain*requestsPerDay
	t.Logf("%d bytes a poll, %d a heartbeat; %d a day, or %d with public certificates", poll, beat, perDay, withChains)
	if withChains > 5e6 {
		t.Errorf("got %d bytes a day, want at most 5 MB", withChains)
	}
	if after, err := os.Stat(stateFile); err != nil || !after.ModTime().Equal(before.ModTime()) || s.Downloads.Load() != 1 {
		t.Errorf("an unchanged commit was stored or downloaded again: %d downloads, error %v", s.Downloads.Load(), err)
	}
}
