//go:build guest

package guest_test

import (
	"bytes"
	"context"
	"maps"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/fakes/saver/savertest"
	"github.com/holdfast-dev/holdfast/test/guest"
	"github.com/holdfast-dev/holdfast/test/harness/hostimage"
	"github.com/holdfast-dev/holdfast/test/harness/release"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// outside adds a neighbour on a second network, whose packets pass the host's firewall.
const outside = `ip netns add outside
ip link add lan type veth peer name eth0 netns outside
ip address add 192.0.2.1/24 dev lan; ip link set lan up
ip -n outside address add 192.0.2.2/24 dev eth0; ip -n outside link set eth0 up`

// outdateProfile loads containerd's AppArmor profile without the rules that containerd 2.4.3 added. It must precede
// the start of a container, whose processes follow only one replacement.
const outdateProfile = `/usr/libexec/holdfast/ctr apparmor-profile cri-containerd.apparmor.d | grep -v '//&unconfined' | apparmor_parser --replace --skip-cache`

// mountFUSE adds a FUSE filesystem to the running host, as from a login session, in which its daemon then stays.
// With nofail, it belongs to none of systemd's targets.
const mountFUSE = `mkdir -p /srv/plain /srv/fuse /mnt/fuse
echo '/srv/fuse /mnt/fuse fuse.bindfs nofail 0 0' >>/etc/fstab
systemctl daemon-reload; systemd-run --scope --unit session-1 mount /mnt/fuse`

// psql, followed by a quoted statement, runs it in the database of examples/db.
const psql = "holdfast kubectl exec deployment/db -- psql -U postgres -Atc "

// TestDebian follows a user on a host with systemd, AppArmor and firewalld: install the deb, run an
// application and PostgreSQL, upgrade, edit, reload the firewall, reboot, remove.
func TestDebian(t *testing.T) {
	m := newDebian(t, guest.DebianConfig{CPUs: 1, VirtualClock: true, Files: map[string]string{
		"/srv/saver":        savertest.Build(t),
		"/srv/first.deb":    release.Package(t, "1.0.0", "deb"),
		"/srv/second.deb":   release.Package(t, "1.1.0", "deb"),
		"/srv/postgres.tar": postgresArchive(t),
	}})
	n := &node{t: t, m: m}
	bootDebian(t, m)
	n.dumpOnFailure("journalctl -n 80 -u firewalld; ps -f --deselect --ppid 2; iptables-save")
	n.expectUsersHost()
	sh(t, m, outside)

	t.Log("install")
	// apt would first compute four checksums of the file, which takes minutes under emulation.
	// TestApt in test/integration/packages covers it.
	sh(t, m, "dpkg --install /srv/first.deb; cd /usr/share/holdfast/examples; cp hello.yaml storage.yaml /var/lib/holdfast/manifests")
	n.await("holdfast kubectl exec notes-guest -- /demo write /data/note retained", "")
	n.expectServing()

	t.Log("start PostgreSQL, with the AppArmor profile of an earlier release")
	sh(t, m, outdateProfile)
	sh(t, m, "holdfast image load /srv/postgres.tar; cp -r /usr/share/holdfast/examples/db /var/lib/holdfast/manifests")
	n.await(psql+"'show max_connections'", "100")
	if got := sh(t, m, "cat /proc/$(pgrep -ox postgres)/attr/current"); !strings.HasPrefix(got, "cri-containerd.apparmor.d//&unconfined ") {
		t.Errorf("PostgreSQL's AppArmor label is %q, want containerd's profile, stacked as on Ubuntu", got)
	}
	// This query sends a signal to the server's first process.
	const signal = psql + "'select pg_reload_conf()'"
	n.await(signal, "f")
	n.await("holdfast status || true", "cri-containerd.apparmor.d is outdated")

	t.Log("upgrade")
	const (
		containers = "pgrep -f '^/demo (serve|sleep)'; pgrep -ox postgres"
		agent      = "systemctl show --value -p MainPID holdfast"
	)
	before, oldAgent := sh(t, m, containers), sh(t, m, agent)
	sh(t, m, "dpkg --install /srv/second.deb")
	n.expectServing()
	if sh(t, m, agent) == oldAgent {
		t.Error("the upgrade did not restart the agent")
	}
	n.await(signal, "t")
	if got := sh(t, m, "holdfast status"); strings.Contains(got, "outdated") {
		t.Errorf("the status after the upgrade:\n%s", got)
	}
	if got := sh(t, m, containers); got != before {
		t.Errorf("the containers' processes changed from %q to %q", before, got)
	}
	sh(t, m, psql+`"create table notes as select 'first' as note"`)

	t.Log("edit PostgreSQL")
	sh(t, m, `sed -i 's/^\( *\)image: .*/&\n\1args: [-c, max_connections=42]/' /var/lib/holdfast/manifests/db/*.yaml`)
	n.await(psql+"'show max_connections'", "42")
	// The checkpoint is the work of another process, which gets a signal.
	sh(t, m, psql+`"insert into notes values ('second'); checkpoint"`)

	t.Log("reload the firewall")
	// The deadline of firewall-cmd would not survive a stall of the host.
	sh(t, m, "busctl call --timeout=infinity org.fedoraproject.FirewallD1 /org/fedoraproject/FirewallD1 org.fedoraproject.FirewallD1 reload")
	n.expectServing()

	t.Log("start programs that save when they are stopped")
	sh(t, m, mountFUSE)
	for name, manifest := range map[string]string{
		"plain":  savertest.Deployment("plain", "/srv/saver", "/srv/plain"),
		"fuse":   savertest.Deployment("fuse", "/srv/saver", "/mnt/fuse"),
		"import": savertest.Job("import", "/srv/saver", "/srv/plain"),
	} {
		sh(t, m, "cat >/var/lib/holdfast/manifests/"+name+".yaml <<'END'\n"+manifest+"END")
	}
	const (
		steps = "echo $(cat /srv/plain/plain) / $(cat /srv/fuse/fuse) / $(cat /srv/plain/import)"
		uids  = "holdfast kubectl get pods -o jsonpath={..metadata.uid}"
	)
	n.await(steps, "started / started / started\n")
	pods := sh(t, m, uids)

	t.Log("reboot")
	if err := m.ShutDown(); err != nil {
		t.Fatal(err)
	}
	bootDebian(t, m)
	sh(t, m, outside)
	n.expectServing()
	n.await("holdfast kubectl exec notes-guest -- /demo cat /data/note", "retained")
	n.await(psql+`"select current_setting('max_connections'), note from notes order by note"`, "42|first\n42|second\n")
	n.await(steps, "started hook saved started / started hook saved started / started saved started done\n")
	n.await("holdfast kubectl logs --previous deployment/plain", "saved")
	n.await("holdfast kubectl logs --previous deployment/db", "database system is shut down")
	n.await("holdfast kubectl get job import", "Complete")
	if got := sh(t, m, uids); got != pods {
		t.Errorf("the pods' UIDs changed from %s to %s", pods, got)
	}

	t.Log("remove")
	sh(t, m, "dpkg --purge holdfast")
	if left := sh(t, m, `pgrep -af '^/demo |^postgres|^/usr/(bin|libexec)/holdfast' || true; find /etc /usr -name '*holdfast*'`); left != "" {
		t.Errorf("left after the removal:\n%s", left)
	}
	if got := sh(t, m, "find /var/lib/holdfast/volumes -name note -exec cat {} +"); got != "retained\n" {
		t.Errorf("the claim's data after the removal: %q", got)
	}
}

// postgresArchive returns the path of an archive with the image of examples/db.
func postgresArchive(t *testing.T) string {
	t.Helper()
	image, client := hostimage.Postgres(t), hostimage.PostgresBinDir(t)+"/psql"
	image.Refs = []string{"docker.io/library/postgres:15"}
	maps.Copy(image.Files, hostimage.ProgramFiles(t, map[string]string{client: client}))

	var archive bytes.Buffer
	_, err := ociimage.Build(&archive, image)
	testkit.Must(t, err)
	path := filepath.Join(t.TempDir(), "postgres.tar")
	testkit.WriteFile(t, path, archive.String())
	return path
}

// dumpOnFailure logs the state of a packaged node, and the output of a script, if the test fails.
func (n *node) dumpOnFailure(script string) {
	n.t.Cleanup(func() {
		if n.t.Failed() {
			result, err := n.m.Run(context.WithoutCancel(n.t.Context()), guest.Command{Timeout: waitTimeout, Argv: []string{
				"sh", "-c", script + "\njournalctl -n 80 -u holdfast; holdfast status -o wide",
			}})
			n.t.Logf("%v\n%s%s", err, result.Stdout, result.Stderr)
		}
	})
}

func (n *node) expectUsersHost() {
	n.t.Helper()
	n.await("stat -fc %T /sys/fs/cgroup", "cgroup2fs")
	n.await("stat -fc %T /tmp", "tmpfs")
	n.await("sysctl kernel.apparmor_restrict_unprivileged_unconfined", "= 1")
	n.await("cat /sys/kernel/security/apparmor/profiles", "(enforce)")
	n.await("nft list tables", "firewalld")
	n.await("ip -4 address", "dynamic")
	n.await("cat /etc/resolv.conf", "nameserver 127.0.0.53")
}

// expectServing waits until hello.yaml's Service responds to the host, to a pod and to a neighbour,
// and the node reports no problems.
func (n *node) expectServing() {
	n.t.Helper()
	n.await("curl -sS -m 20 localhost:8000", "hello from")
	n.await("holdfast kubectl exec notes-guest -- /demo get http://hello:8000", "hello from")
	n.await("ip netns exec outside curl -sS -m 20 192.0.2.1:8000", "hello from")
	n.expectHealthy()
}

// await waits until a script succeeds and prints want.
func (n *node) await(script, want string) {
	n.t.Helper()
	n.eventually(script, []string{"sh", "-ec", script}, func(stdout string) bool { return strings.Contains(stdout, want) })
}
