package kubelet

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crifake"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/startorder"
)

// after makes a static pod depend on others.
func after(names string) func(*v1.Pod) {
	return func(p *v1.Pod) {
		static(p)
		p.Annotations[startorder.Annotation] = names
	}
}

func withContainer(name, image string) func(*v1.Pod) {
	return func(p *v1.Pod) { p.Spec.Containers[0].Name, p.Spec.Containers[0].Image = name, image }
}

// problems returns the loop's problems as one string.
func (w *world) problems() string {
	var all []string
	for _, f := range w.kubelet.pods.loop.Problems() {
		all = append(all, f.Object.String()+" "+f.Message)
	}
	return strings.Join(all, "\n")
}

func TestStartOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		db, web := pod("a", "db-n1", static, withContainer("c", "late")), pod("b", "web-n1", after("db"))
		w.files(web, db)
		settle()
		if n := w.running("web-n1"); n != 0 {
			t.Errorf("web runs before db")
		}
		if got := w.problems(); !strings.Contains(got, "Pod default/web-n1 waits for default/db, which is not ready") {
			t.Errorf("problems: %s", got)
		}
		w.runtime.AddImage("late")
		time.Sleep(time.Minute) // beyond the pull backoff
		synctest.Wait()
		if db, web := w.state("db-n1"), w.state("web-n1"); db != "Running ready restarts=0" || web != db {
			t.Errorf("db = %s, web = %s", db, web)
		}
		if got := w.problems(); got != "" {
			t.Errorf("problems: %s", got)
		}
		was := w.container("web-n1")

		// A running pod keeps running, whatever happens to its dependency, and across a restart.
		w.files(web)
		settle()
		w.stop()
		w.start()
		w.files(web)
		settle()
		w.nothingLeft("db-n1")
		if got := w.container("web-n1"); got != was || w.running("web-n1") != 1 {
			t.Errorf("web's container is %s, want %s", got, was)
		}
		// So does one that is edited while its dependency is missing.
		w.files(pod("c", "web-n1", after("db,no-such")))
		settle()
		if w.running("web-n1") != 1 || w.container("web-n1") == was {
			t.Errorf("web was not restarted")
		}
	})
}

func TestStartOrderUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		web := pod("b", "web-n1", after("dbb"))
		w.files(web, pod("x", "x-n1", after("y")), pod("y", "y-n1", after("x")))
		w.create(pod("d", "db"))
		settle()
		for _, want := range []string{
			"Pod default/web-n1 waits for default/dbb, and no manifest has a pod of that name",
			"Pod default/x-n1 waits for itself: default/x after default/y after default/x",
			"Pod default/y-n1 waits for itself: default/y after default/x after default/y",
		} {
			if got := w.problems(); !strings.Contains(got, want) {
				t.Errorf("problems: got\n%s\nwant %s", got, want)
			}
		}
		if n := w.running("web-n1") + w.running("x-n1") + w.running("y-n1"); n != 0 {
			t.Errorf("%d containers run", n)
		}
		w.files(web, pod("x", "x-n1", after("y")), pod("z", "y-n1", static), pod("e", "dbb-n1", static))
		settle()
		if n := w.running("web-n1") + w.running("x-n1") + w.running("y-n1"); n != 3 {
			t.Errorf("%d of 3 containers run: %s", n, w.problems())
		}
		w.files()
		settle()
		w.nothingLeft("web-n1", "x-n1", "y-n1", "dbb-n1")
	})
}

func TestStopOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.runtime.SetProgram("slow", crifake.Program{IgnoresTerm: true}) // it uses its whole grace period
		w.files(pod("a", "db-n1", static), pod("b", "web-n1", after("db"), withContainer("slow", "demo")))
		settle()
		if n := w.running("web-n1") + w.running("db-n1"); n != 2 {
			t.Fatalf("%d of 2 containers run", n)
		}
		w.files()
		settle()
		if web, db := w.running("web-n1"), w.running("db-n1"); web != 1 || db != 1 {
			t.Errorf("while web ends, %d containers of it and %d of db run, want 1 and 1", web, db)
		}
		if !w.exists("db-n1") {
			t.Error("db is not to be seen in the API while it runs")
		}
		settle()
		settle()
		w.nothingLeft("web-n1", "db-n1")
		if left := len(w.kubelet.pods.workers.Snapshot()); left != 0 {
			t.Errorf("%d workers are left", left)
		}

		// A pod that is removed alone does not wait for its dependent, and can be added again.
		both := []*v1.Pod{pod("a", "db-n1", static), pod("b", "web-n1", after("db"), withContainer("slow", "demo"))}
		w.files(both...)
		settle()
		w.files(both[1])
		settle()
		if web, db := w.running("web-n1"), w.running("db-n1"); web != 1 || db != 0 {
			t.Errorf("%d containers of web and %d of db run, want 1 and 0", web, db)
		}
		// It is added again while its stop is deferred.
		w.files(both...)
		settle()
		w.files()
		time.Sleep(time.Second)
		w.files(both...)
		time.Sleep(time.Minute)
		synctest.Wait()
		if web, db := w.running("web-n1"), w.running("db-n1"); web != 1 || db != 1 {
			t.Errorf("%d containers of web and %d of db run, want 1 and 1: %s", web, db, w.problems())
		}
	})
}
