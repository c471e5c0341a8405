package kubelet

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crifake"
)

func TestAPIPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.files()
		w.create(pod("a", "web"))
		settle()
		if got := w.state("web"); got != "Running ready restarts=0" {
			t.Errorf("web = %s", got)
		}
		w.delete("web")
		settle()
		w.nothingLeft("web")
		if left := len(w.kubelet.pods.workers.Snapshot()); left != 0 {
			t.Errorf("%d workers are left", left)
		}
	})
}

func TestJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.files()
		w.runtime.SetProgram("c", crifake.Program{Exit: &crifake.Exit{Code: 3}})
		w.create(pod("a", "bad", never))
		settle()
		w.runtime.SetProgram("c", crifake.Program{Exit: &crifake.Exit{}})
		w.create(pod("b", "good", never))
		settle()
		if got := w.state("bad") + ", " + w.state("good"); got != "Failed restarts=0, Succeeded restarts=0" {
			t.Errorf("jobs = %s", got)
		}
		if code := w.get("bad").Status.ContainerStatuses[0].State.Terminated.ExitCode; code != 3 {
			t.Errorf("exit code = %d", code)
		}
		w.stop()
		w.start()
		w.files()
		settle()
		w.delete("bad")
		w.delete("good")
		settle()
		w.nothingLeft("bad", "good")
	})
}

func TestCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.files()
		w.create(pod("a", "web"))
		settle()
		if err := w.runtime.Exit(w.container("web"), 1); err != nil {
			t.Fatal(err)
		}
		settle()
		time.Sleep(15 * time.Second)
		settle()
		if got := w.state("web"); got != "Running ready restarts=1" {
			t.Errorf("web = %s", got)
		}
	})
}

func TestKubeletRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		web := pod("s", "web", static)
		w.files(web)
		w.create(pod("a", "db"))
		settle()
		before := w.container("web") + w.container("db")
		w.stop()
		w.start()
		settle() // the file source has not reported, so nothing may be removed
		w.files(web)
		settle()
		if after := w.container("web") + w.container("db"); after != before {
			t.Errorf("other containers run: %s, before %s", after, before)
		}
		if got := w.state("web") + ", " + w.state("db"); got != "Running ready restarts=0, Running ready restarts=0" {
			t.Errorf("pods = %s", got)
		}
	})
}

func TestStaticPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		web := pod("s1", "web", static)
		w.files(web)
		settle()
		if got := w.state("web"); got != "Running ready restarts=0" {
			t.Errorf("mirror = %s", got)
		}
		first := w.container("web")

		// A deleted mirror pod is recreated without affecting the pod.
		if err := w.api.CoreV1().Pods("default").Delete(t.Context(), "web", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		settle()
		if got := w.state("web"); got != "Running ready restarts=0" || w.container("web") != first {
			t.Errorf("after its mirror was deleted: %s", got)
		}

		// After an edit, the old pod terminates before the new one starts.
		w.files(pod("s2", "web", static))
		settle()
		if w.container("web") == first || w.get("web").Annotations["kubernetes.io/config.mirror"] != "s2" {
			t.Errorf("after an edit: %s, mirror of %s", w.container("web"), w.get("web").Annotations["kubernetes.io/config.mirror"])
		}
		if n := len(w.runtime.Containers("default", "web", "c")); n != 1 {
			t.Errorf("%d containers after an edit", n)
		}

		// The pod is removed and immediately added again.
		second := w.container("web")
		w.files()
		w.files(pod("s2", "web", static))
		settle()
		if w.container("web") == second || w.state("web") != "Running ready restarts=0" {
			t.Errorf("put back: %s", w.state("web"))
		}
		w.files()
		settle()
		w.nothingLeft("web")
	})
}

func TestEditedWhileKubeletWasDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.runtime.SetProgram("c", crifake.Program{IgnoresTerm: true})
		w.files(pod("s1", "web", static))
		settle()
		old := w.container("web")
		w.stop()
		w.start()
		w.files(pod("s2", "web", static))
		time.Sleep(2 * time.Second)
		synctest.Wait()
		if got := w.container("web"); got != old {
			t.Errorf("the new version %s runs beside the old one", got)
		}
		time.Sleep(40 * time.Second)
		synctest.Wait()
		if all := w.runtime.Containers("default", "web", "c"); len(all) != 1 || all[0] == old {
			t.Errorf("containers: %v; want only the new version's", all)
		}
	})
}

// TestReaddWithinGrace removes a manifest and restores it while the pod is still terminating. The
// same UID must start again, once, after the old instance has finished.
func TestReaddWithinGrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.runtime.SetProgram("c", crifake.Program{IgnoresTerm: true})
		web := pod("s1", "web", static)
		w.files(web)
		settle()
		old := w.container("web")
		w.files()
		time.Sleep(time.Second)
		w.files(web)
		time.Sleep(2 * time.Second)
		synctest.Wait()
		if all := w.runtime.Containers("default", "web", "c"); len(all) != 1 || all[0] != old {
			t.Errorf("within the grace period: containers %v, want only %s", all, old)
		}
		time.Sleep(40 * time.Second)
		synctest.Wait()
		if all := w.runtime.Containers("default", "web", "c"); len(all) != 1 || all[0] == old || w.running("web") != 1 {
			t.Errorf("afterwards: containers %v, of which %d run; want one that is not %s", all, w.running("web"), old)
		}
		if got := w.state("web"); got != "Running ready restarts=0" {
			t.Errorf("web = %s", got)
		}
	})
}

func TestManyPods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.files()
		var names []string
		for i := range 30 {
			names = append(names, fmt.Sprintf("p%d", i))
			w.create(pod(fmt.Sprintf("u%d", i), names[i]))
		}
		settle()
		for _, name := range names {
			if got := w.state(name); got != "Running ready restarts=0" {
				t.Errorf("%s = %s", name, got)
			}
		}
		for _, name := range names {
			w.delete(name)
		}
		settle()
		w.nothingLeft(names...)
	})
}

// TestKubeletDiesAnywhere kills the kubelet at each millisecond of starting and of terminating an
// API pod and a static pod, and restarts it. Runtime calls take time, so that it dies in each of
// them.
func TestKubeletDiesAnywhere(t *testing.T) {
	for ms := 0; ms < 200; ms += 9 {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			for _, op := range []string{"RunPodSandbox", "CreateContainer", "StartContainer", "StopContainer", "StopPodSandbox", "RemovePodSandbox", "RemoveContainer"} {
				w.runtime.Delay(op, 20*time.Millisecond)
			}
			dies := func() {
				time.Sleep(time.Duration(ms) * time.Millisecond)
				w.stop()
				w.start()
			}
			web := pod("s", "web", static)
			w.files(web)
			w.create(pod("a", "db"))
			dies()
			w.files(web)
			settle()
			for _, name := range []string{"web", "db"} {
				running := w.running(name)
				if got := w.state(name); running != 1 || !strings.HasPrefix(got, "Running ready") {
					t.Errorf("died after %d ms: of %s there run %d containers; its state is %s", ms, name, running, got)
				}
			}

			w.files()
			w.delete("db")
			dies()
			w.files()
			time.Sleep(10 * time.Second)
			settle()
			w.nothingLeft("web", "db")
		})
	}
}

func TestRuntimeUnavailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.files(pod("s", "web", static))
		w.create(pod("a", "db"))
		settle()
		before := w.container("web") + w.container("db")
		w.runtime.Stop()
		w.create(pod("b", "late"))
		time.Sleep(time.Minute)
		if got := w.state("web") + ", " + w.state("db"); got != "Running ready restarts=0, Running ready restarts=0" {
			t.Errorf("while the runtime is unavailable: %s", got)
		}
		w.runtime.Restart()
		time.Sleep(30 * time.Second)
		settle()
		if after := w.container("web") + w.container("db"); after != before {
			t.Errorf("other containers run: %s, before %s", after, before)
		}
		if got := w.state("late"); got != "Running ready restarts=0" {
			t.Errorf("created while the runtime was unavailable: %s", got)
		}
	})
}
