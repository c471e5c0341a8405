//go:build guest

package guest_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/guest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const (
	swapMiB = 256

	// logFile is polled in place of the API, because each command of Holdfast takes seconds in the guest.
	logFile = "/var/lib/holdfast/logs/holdfast.log"
)

// TestLeaks exhausts the memory of a node that has default settings. Beside each leak runs a steady application
// that is larger, so the kernel would kill that application first. Only the soak tier has more than two leaks.
func TestLeaks(t *testing.T) {
	t.Run("512MiB", func(t *testing.T) {
		newLeakNode(t, 512).slowLeak("slow")
	})
	t.Run("1GiB", func(t *testing.T) {
		n := newLeakNode(t, 1024)
		n.fastLeak("fast")
		if !testkit.Soak {
			return
		}
		n.slowLeak("slow")
		n.leakBetweenChecks("unseen")

		n.addSwapFile()
		n.slowLeak("slow-swap")
		n.fastLeak("fast-swap")

		sh(t, n.m, fmt.Sprintf("swapoff /swap; modprobe zram; echo %dM >/sys/block/zram0/disksize; mkswap /dev/zram0; swapon /dev/zram0", swapMiB))
		n.slowLeak("slow-zram")
	})
	if !testkit.Soak {
		return
	}
	t.Run("4GiB", func(t *testing.T) {
		n := newLeakNode(t, 4096)
		n.slowLeak("slow")
		n.fastLeak("fast")

		n.addSwapFile()
		n.slowLeak("slow-swap")
	})
}

// A leakNode runs the Deployment "steady", which holds most of the memory.
type leakNode struct {
	*node
	steadyMiB int
}

func newLeakNode(t *testing.T, memoryMiB int) leakNode {
	t.Helper()
	testenv.Need(t, "runtime")
	// With the virtual clock, the race between a leak and the node does not depend on the host's load.
	m := newDebian(t, guest.DebianConfig{
		Files: map[string]string{"/opt/holdfast/holdfast": "../../bin/holdfast", "/opt/holdfast/runtime": testenv.RuntimeDir(t)},
		CPUs:  1, VirtualClock: true, MemoryMiB: memoryMiB, KernelArgs: []string{"systemd.mask=firewalld.service"},
	})
	n := leakNode{node: &node{t: t, m: m}}
	bootDebian(t, m)
	n.dumpOnFailure("cat /proc/meminfo; dmesg | sed -n '/Tasks state/,/Killed process/p'; tail -n 60 " + logFile)
	sh(t, m, "ln -s /opt/holdfast/holdfast /usr/local/bin; mkdir /srv/test; cp /bin/busybox /srv/test")
	n.up()

	// A leak can take over 100 MiB more than is available, and must remain the smaller of the two.
	n.steadyMiB = n.availableMiB() * 7 / 10
	n.deploy("steady", fmt.Sprintf("exec /demo burn memory %dMi", n.steadyMiB))
	return n
}

func (n leakNode) addSwapFile() {
	n.t.Helper()
	sh(n.t, n.m, fmt.Sprintf("fallocate -l %dM /swap; chmod 600 /swap; mkswap /swap; swapon /swap", swapMiB))
}

// slowLeak expects a leak of about half a minute to be evicted before the kernel kills any process, but not
// while there is ample swap.
func (n leakNode) slowLeak(name string) {
	n.t.Helper()
	n.awaitSteady()
	kills, swapped := n.counter("oom_kill"), n.counter("pswpout")
	step := fmt.Sprintf("/demo burn memory %dMi", n.availableMiB()/30)
	n.prepareLeak(name, "while /test/busybox sleep 1; do "+step+" & done")
	sh(n.t, n.m, "touch /srv/test/"+name)

	n.await("grep 'evicting pod' "+logFile, "default/"+name+"-")
	// On the smallest host, a command of Holdfast would take a third of the memory that is left for the eviction.
	n.await("pgrep -xf '"+step+"' || echo ended", "ended")
	n.await("holdfast status -o wide || true", "default/"+name+": Evicted")
	n.removeLeak(name)
	if got := n.counter("oom_kill") - kills; got > 0 {
		n.t.Errorf("%s: the kernel has killed %d processes", name, got)
	}
	const pagesPerMiB = 256
	if got := (n.counter("pswpout") - swapped) / pagesPerMiB; n.counter("SwapTotal:") > 0 && got < swapMiB/2 {
		n.t.Errorf("%s: evicted after only %d MiB had been swapped out", name, got)
	}
}

// fastLeak allocates at full speed. Whether the node or the kernel acts first, the status must blame the leak.
func (n leakNode) fastLeak(name string) {
	n.t.Helper()
	n.prepareBurst(name)
	kills := n.counter("oom_kill")
	sh(n.t, n.m, "touch /srv/test/"+name)

	n.eventually(name+" is blamed", []string{"sh", "-c", "holdfast status -o wide || true"}, func(status string) bool {
		if n.counter("oom_kill") > kills {
			return strings.Contains(status, "Deployment default/"+name+" had grown")
		}
		return strings.Contains(status, "default/"+name+": Evicted")
	})
	n.removeLeak(name)
}

// leakBetweenChecks suspends the agent until the kernel has killed the steady application.
func (n leakNode) leakBetweenChecks(name string) {
	n.t.Helper()
	n.prepareBurst(name)
	sh(n.t, n.m, fmt.Sprintf(`agent=$(pidof holdfast); kill -STOP $agent; touch /srv/test/%s
		while grep -qx 'oom_kill %d' /proc/vmstat; do sleep 0.1; done; kill -CONT $agent`, name, n.counter("oom_kill")))

	for _, want := range []string{
		"Deployment default/" + name + " had grown",
		"default/steady: container main was killed because the host ran out of memory",
		"default/" + name + ": Evicted",
	} {
		n.await("holdfast status -o wide || true", want)
	}
	n.removeLeak(name)
}

// prepareBurst prepares a leak that fits only without the steady application.
func (n leakNode) prepareBurst(name string) {
	n.t.Helper()
	n.awaitSteady()
	n.prepareLeak(name, fmt.Sprintf("exec /demo burn memory %dMi", n.availableMiB()+n.steadyMiB/2))
}

// prepareLeak starts a Deployment that runs script once, when the file /srv/test/NAME appears.
func (n leakNode) prepareLeak(name, script string) {
	n.t.Helper()
	n.deploy(name, fmt.Sprintf("echo waiting; until /test/busybox rm /test/%s 2>&-; do /test/busybox sleep 1; done; %s", name, script))
	// The other application counts as steady only after the node's periodic checks have seen it at its full size.
	sh(n.t, n.m, "sleep 25")
	n.await("cat /var/lib/holdfast/logs/pods/default_"+name+"-*/main/0.log", "waiting")
}

// removeLeak checks that the steady application was not blamed, and deletes the leak.
func (n leakNode) removeLeak(name string) {
	n.t.Helper()
	report := sh(n.t, n.m, "holdfast status -o wide || true; grep oom_kill /proc/vmstat")
	n.t.Logf("%s:\n%s", name, report)
	for _, blame := range []string{"default/steady: Evicted", "default/steady had grown", "raise resources.limits.memory"} {
		if strings.Contains(report, blame) {
			n.t.Errorf("%s: the status says %q", name, blame)
		}
	}
	sh(n.t, n.m, "holdfast kubectl delete deployment --cascade=foreground "+name)
}

// awaitSteady waits until the steady application runs and has allocated all of its memory.
func (n leakNode) awaitSteady() {
	n.t.Helper()
	n.await(fmt.Sprintf(`pgrep -xf '/demo burn memory %dMi'; cat "$(ls -t /var/lib/holdfast/logs/pods/default_steady-*/main/*.log | head -1)"`, n.steadyMiB), "holding")
}

func (n leakNode) deploy(name, script string) {
	n.t.Helper()
	run(n.t, n.m, guest.Command{Argv: []string{"holdfast", "kubectl", "create", "--validate=false", "-f", "-"}, Timeout: waitTimeout, Stdin: fmt.Sprintf(`
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {name: main, image: holdfast.local/demo, command: [/test/busybox, sh, -c, %[2]q], volumeMounts: [{name: test, mountPath: /test}]}
      volumes: [{name: test, hostPath: {path: /srv/test}}]
`, name, script)})
}

func (n leakNode) availableMiB() int {
	return (n.counter("MemAvailable:") + n.counter("SwapFree:")) >> 10
}

// counter returns a value of /proc/vmstat or /proc/meminfo.
func (n leakNode) counter(name string) int {
	n.t.Helper()
	value, err := strconv.Atoi(sh(n.t, n.m, fmt.Sprintf(`awk '$1 == %q { printf "%%s", $2 }' /proc/vmstat /proc/meminfo`, name)))
	if err != nil {
		n.t.Fatalf("read %s: %v", name, err)
	}
	return value
}
