package e2e

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// lastRelease is the only release that the tests build and run.
const lastRelease = "v0.12.0"

// frozenBackups is the directory of a frozen host that has its backups and a token of robotUser.
const frozenBackups = "/var/lib/backups"

// frozenUploads is the host directory of the application "site".
const frozenUploads = "/var/lib/uploads"

const robotUser = "system:serviceaccount:default:robot"

// whoAmI returns a command that prints the user of a token, as the node in the directory root sees it.
func whoAmI(root, token string) string {
	server := fmt.Sprintf("$(sed -n 's/^ *server: //p' %s/admin.kubeconfig)", root)
	return fmt.Sprintf("%s --kubeconfig /dev/null --server %s --certificate-authority %s/pki/ca.crt --token %s auth whoami",
		kubectlBin, server, root, token)
}

// frozenStates returns the state in which each application of hack/freeze-release comes to rest. A release
// has those applications whose state it knew.
func frozenStates() map[string]string {
	return map[string]string{
		"notes":             "Good",
		"good":              "Good",
		"chart":             "Good",
		"site":              "Good",
		"moved":             "Good",
		"checking":          "Held", // its registry is gone
		"held":              "Held",
		"on-trial":          "OnTrial",
		"failed":            "Failed",
		"failed-chart":      "Failed",
		"rolling-back":      "RolledBack",
		"rolled-back":       "RolledBack",
		"rolled-back-chart": "RolledBack",
		"paused":            "Paused",
		"stopped":           "Stopped",
	}
}

// TestFrozenReleases opens what each release has stored: it starts the root directory, and restores the
// backup file and the restic repository on a blank host. hack/freeze-release has written the archives.
func TestFrozenReleases(t *testing.T) {
	t.Parallel()
	needNode(t)
	testenv.Need(t, "xz")
	archives := glob(t, "testdata/releases/*.tar.xz")
	if want := "testdata/releases/" + lastRelease + ".tar.xz"; !slices.Contains(archives, want) {
		t.Errorf(`%s is missing: see "Releases" in CONTRIBUTING.md`, want)
	}
	for _, archive := range archives {
		version := strings.TrimSuffix(filepath.Base(archive), ".tar.xz")
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			t.Run("root directory", func(t *testing.T) { thaw(t, archive, version).testRootDirectory() })
			t.Run("backup file", func(t *testing.T) { thaw(t, archive, version).testRestore(frozenBackups + "/node.tar.gz") })
			if !slices.Contains([]string{"v0.1.0", "v0.2.0", "v0.3.0"}, version) {
				source := "--repository " + frozenBackups + "/repository --password-file /etc/holdfast/password"
				t.Run("repository", func(t *testing.T) { thaw(t, archive, version).testRestore(source) })
			}
		})
	}
}

// A frozenHost is a host with the files of a release's archive.
type frozenHost struct {
	bootedHost
	version string
	states  map[string]string // the part of frozenStates that the release has
}

// thaw boots a host from an archive. Its node is stopped.
func thaw(t *testing.T, archive, version string) frozenHost {
	t.Helper()
	h := frozenHost{bootedHost: newBlankHost(t), version: version, states: map[string]string{}}
	if out, err := run(t, "", "tar", "--extract", "--xattrs", "--acls", "--numeric-owner", "--file", archive, "--directory", h.Dir); err != nil {
		t.Fatalf("unpack %s: %v\n%s", archive, err, out)
	}
	for name, state := range frozenStates() {
		_, err := os.Stat(filepath.Join(h.Dir, instance.DefaultRoot, "manifests", name+".yaml"))
		if !errors.Is(err, fs.ErrNotExist) {
			h.states[name] = state
		}
	}
	if version == "v0.3.0" || version == "v0.4.0" {
		delete(h.states, "failed-chart") // they stored no state for it, so its trial begins again, and takes 90 s
	}
	testkit.Must(t, h.Boot(t.Context()))
	return h
}

func (h frozenHost) testRootDirectory() {
	// The node prunes the objects of a file that was removed while it was stopped.
	h.must("rm " + instance.DefaultRoot + "/manifests/gone.yaml")
	h.must("holdfast up --detach --node-name edge-1 --config /etc/holdfast/config.yaml")
	h.wantEverything()
	h.eventually(`test -z "$(holdfast kubectl get configmap gone --ignore-not-found 2>&1)"`)
	h.eventually("holdfast kubectl get pvc notes -o yaml | grep holdfast.dev/applied-as")

	// The old claim of the move is missing a later write, so the node holds an edit that returns to it.
	if _, ok := h.states["moved"]; ok {
		h.must("holdfast kubectl exec deployment/moved -- /demo write /data/later row")
		h.must("sed -i 's/claimName: moved-to/claimName: moved-from/' " + instance.DefaultRoot + "/manifests/moved.yaml")
		h.states["moved"] = "Held"
		if err := await(h.checkStates); err != nil {
			h.t.Error(err)
		}
	}

	// The next backup must not inherit the zeros that this release has stored for a file.
	if h.version == "v0.4.0" {
		const claim = "/holdfast/claims/default/notes"
		h.eventually("holdfast backup --now")
		h.must("holdfast restic dump --quiet --path " + claim + " latest " + claim + " | grep -a contract")
	}
}

// testRestore restores the node from a source, which is given as arguments of "holdfast restore".
func (h frozenHost) testRestore(source string) {
	if h.version == "v0.1.0" || h.version == "v0.2.0" { // their backups have no volumes
		h.must("cd " + instance.DefaultRoot + "; ls | grep -vx -e volumes -e disk-records | xargs rm -r")
	} else {
		h.must("rm -rf " + instance.DefaultRoot + " " + frozenUploads)
	}
	restored := h.must("holdfast restore " + source)
	_, start, found := strings.Cut(restored, "Start it with: ")
	if !found {
		h.t.Fatalf("no start command in:\n%s", restored)
	}
	h.must(start)
	h.wantEverything()
}

// wantEverything checks the volumes, the Secret, the token and the applications.
func (h frozenHost) wantEverything() {
	h.t.Helper()
	h.wantPrinted("holdfast kubectl get secret precious -o 'go-template={{.data.key | base64decode}}'", "value")
	h.wantPrinted(whoAmI(instance.DefaultRoot, "$(cat "+frozenBackups+"/token)"), robotUser)
	if _, ok := h.states["rolling-back"]; ok {
		h.must(`holdfast kubectl patch configmap dependent -p '{"metadata": {"finalizers": null}}'`)
	}

	h.eventually("holdfast kubectl exec notes-edge-1 -- /demo cat /data/note | grep -x 'note of " + h.version + "'")
	if _, ok := h.states["good"]; ok {
		h.eventually("holdfast kubectl exec deployment/good -- /demo echo")
	}
	if _, ok := h.states["moved"]; ok {
		h.eventually("holdfast kubectl exec deployment/moved -- /demo cat /data/row | grep -x 'moved by " + h.version + "'")
	}
	if _, ok := h.states["site"]; ok {
		h.wantDirectories()
	}
	if err := await(h.checkStates); err != nil {
		h.t.Fatal(err)
	}
	if _, ok := h.states["chart"]; ok {
		h.wantNoPassword()
	}
}

// wantDirectories checks the host directories that the application "site" writes, and the one that it reads.
func (h frozenHost) wantDirectories() {
	h.t.Helper()
	const cat = "holdfast kubectl exec deployment/site -- /demo cat "
	h.eventually(cat + "/uploads/photo | grep -x 'photo of " + h.version + "'")
	h.wantPrinted(cat+"/data/row", "row of "+h.version)
	h.wantPrinted(cat+"/html/index.html", "page")

	const html = instance.DefaultRoot + "/manifests/files/html"
	h.wantPrinted("stat --format '%u:%g %a' "+html, "1000:1001 750")
	h.must("test -d " + html + "/empty")
	if _, err := unix.Getxattr(filepath.Join(h.Dir, html, "index.html"), "system.posix_acl_access", nil); err != nil {
		h.t.Errorf("read the ACL of index.html: %v", err)
	}
}

func (h frozenHost) wantPrinted(command, text string) {
	h.t.Helper()
	if err := containsAll(h.must(command), text); err != nil {
		h.t.Errorf("%s: %v", command, err)
	}
}

// checkStates returns nil if each application is in its state.
func (h frozenHost) checkStates() error {
	in, err := instance.Open(filepath.Join(h.Dir, instance.DefaultRoot))
	if err != nil {
		return err
	}
	apps, err := control.NewClient(h.Path(in.ControlSocket())).Applications(h.t.Context())
	if err != nil {
		return err
	}
	byName := map[string]control.Application{}
	for _, app := range apps {
		byName[app.Name] = app
	}
	var errs []error
	for name, want := range h.states {
		if app := byName[name]; app.State != want {
			errs = append(errs, fmt.Errorf("application %s is %q (%s), want %s", name, app.State, app.Message, want))
		}
	}
	return errors.Join(errs...)
}

// wantNoPassword checks that the charts' password is gone from the Helm errors that releases before 0.8.0 stored.
func (h frozenHost) wantNoPassword() {
	h.t.Helper()
	const encoded = "aHVudGVy" // the start of the password in base64
	h.eventually(`cd ` + instance.DefaultRoot + `
		holdfast kubectl get events --all-namespaces -o json >/run/stored
		holdfast kubectl get secrets --selector=owner=helm -o 'jsonpath={.items[*].metadata.annotations}' >>/run/stored
		holdfast status --past -o json >>/run/stored || test $? = 4
		cat logs/holdfast.log state/applications.json >>/run/stored
		! grep -e ` + testkit.Marker + ` -e ` + encoded + ` /run/stored`)
}
