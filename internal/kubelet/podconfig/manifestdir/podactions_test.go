package manifestdir

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/desired"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// act performs one random action.
func (w *podWorld) act() {
	name := pick(w, filePaths)
	switch w.rnd.IntN(19) {
	case 0, 1, 2:
		w.write(name, w.some(fileNames))
	case 3:
		w.remove(name)
	case 4:
		w.spoil(name)
	case 5, 6:
		w.rename(name, pick(w, filePaths))
	case 7:
		w.touch(name)
	case 8:
		w.saveInPlace(name)
	case 9:
		w.moveDir()
	case 10:
		ioError := pick(w, append([]string{"sub"}, filePaths...))
		w.ioError[ioError] = !w.ioError[ioError]
		w.track("%s fails: %v", ioError, w.ioError[ioError])
	case 11, 16:
		w.crash()
	case 17:
		w.reboot()
	case 18:
		w.recreate(name)
	case 12:
		w.urlDocs = w.some(urlNames)
		w.track("URL: %v", w.urlDocs)
		w.answerURL()
	case 13:
		w.urlDown = !w.urlDown
		w.track("URL down: %v", w.urlDown)
		w.answerURL()
	case 14:
		w.changeAPI()
	case 15:
		w.apiDown = !w.apiDown
		w.track("API down: %v", w.apiDown)
		if !w.apiDown {
			w.apiAnswers(desired.Delivery{Source: "api", Pods: slices.Collect(maps.Values(w.apiPods))})
		}
	}
}

// write writes a file using a random save pattern.
func (w *podWorld) write(name string, c contents) {
	if w.away {
		return
	}
	w.track("write %s: %v", name, c)
	if w.chance(2) {
		testkit.WriteFile(w.t, w.path(name), c.text())
	} else {
		temporary := w.path(pick(w, []string{".tmp", "tmp", "sub/.d.yaml.x1"}))
		testkit.WriteFile(w.t, temporary, c.text()[:len(c.text())/2])
		if w.chance(2) {
			w.read()
		}
		testkit.WriteFile(w.t, temporary, c.text())
		testkit.Must(w.t, os.Rename(temporary, w.path(name)))
	}
	w.files[name] = c
}

func (w *podWorld) remove(name string) {
	if _, there := w.files[name]; !there || w.away {
		return
	}
	w.track("remove %s", name)
	testkit.Must(w.t, os.Remove(w.path(name)))
	delete(w.files, name)
}

func (w *podWorld) spoil(name string) {
	if w.away {
		return
	}
	w.track("spoil %s", name)
	testkit.WriteFile(w.t, w.path(name), pick(w, []string{"", "\t[\n", "kind: Pod\n", "<html>\n", "{\"kind\": \"Pod\",\n"}))
	w.files[name] = nil
}

func (w *podWorld) rename(from, to string) {
	if _, there := w.files[from]; !there || w.away || from == to {
		return
	}
	if w.chance(4) { // a copy
		w.track("copy %s to %s", from, to)
		data, err := os.ReadFile(w.path(from))
		testkit.Must(w.t, err)
		testkit.WriteFile(w.t, w.path(to), string(data))
		w.files[to] = w.files[from]
		return
	}
	w.track("rename %s to %s", from, to)
	testkit.Must(w.t, os.Rename(w.path(from), w.path(to)))
	w.files[to] = w.files[from]
	delete(w.files, from)
}

// touch changes a file's formatting but not its content.
func (w *podWorld) touch(name string) {
	if c := w.files[name]; c != nil && !w.away {
		w.track("touch %s", name)
		testkit.WriteFile(w.t, w.path(name), strings.Repeat("# moved down\n", w.rnd.IntN(4))+c.text())
	}
}

// saveInPlace lets the agent scan a half-written file.
func (w *podWorld) saveInPlace(name string) {
	if w.away {
		return
	}
	c := w.some(fileNames)
	text := c.text()
	cut := w.rnd.IntN(len(text))
	if w.chance(2) {
		cut = len(text) - 2 // inside the version, which leaves valid YAML
	}
	for cut > 0 && text[cut-1] == '\n' {
		cut-- // not at the end of a line
	}
	w.track("save %s in place, seen after %d bytes: %v", name, cut, c)
	testkit.WriteFile(w.t, w.path(name), text[:cut])
	w.files[name] = nil
	w.read()
	testkit.WriteFile(w.t, w.path(name), text)
	w.files[name] = c
}

// recreate deletes the file and creates it again, as some editors do.
func (w *podWorld) recreate(name string) {
	c, there := w.files[name]
	if !there || c == nil || w.away {
		return
	}
	w.track("remove %s, seen, and make it again: %v", name, c)
	testkit.Must(w.t, os.Remove(w.path(name)))
	delete(w.files, name)
	w.read()
	time.Sleep(time.Duration(w.rnd.IntN(1900)) * time.Millisecond)
	testkit.WriteFile(w.t, w.path(name), c.text())
	w.files[name] = c
	w.read()
}

func (w *podWorld) moveDir() {
	w.away = !w.away
	w.track("directory away: %v", w.away)
	dir := filepath.Join(w.top, "manifests")
	if w.away {
		testkit.Must(w.t, os.Rename(dir, dir+".away"))
	} else {
		testkit.Must(w.t, os.Rename(dir+".away", dir))
	}
}

// crash loses all state that is not on disk. Sources then deliver in random order.
func (w *podWorld) crash() {
	w.track("crash")
	w.agent.stop()
	for uid, name := range w.running {
		if strings.HasPrefix(name, sharedName+"=") {
			delete(w.held, uid)
		}
	}
	w.start()
}

// reboot is a crash that also stops all pods. Saved URL and API pods start without their sources.
func (w *podWorld) reboot() {
	w.track("reboot")
	maps.DeleteFunc(w.held, func(_ types.UID, why string) bool { return strings.HasPrefix(why, "file ") })
	clear(w.running)
	w.crash()
}

func (w *podWorld) answerURL() {
	if w.urlDown {
		return
	}
	maps.DeleteFunc(w.held, func(_ types.UID, why string) bool { return strings.HasPrefix(why, "the URL") })
	before := w.urlSaid
	w.urlSaid = maps.Clone(w.urlDocs)
	w.agent.fromURL.Update(w.urlDocuments(w.urlSaid))
	synctest.Wait()
	for uid, running := range w.running {
		name, _, _ := strings.Cut(running, "=")
		version, ok := w.urlSaid[name]
		if old, was := before[name]; ok && was && old == version && name != sharedName && running == fmt.Sprintf("%s=%d", name, version) {
			w.held[uid] = "the URL says so"
		}
	}
}

func (w *podWorld) changeAPI() {
	uids := slices.Sorted(maps.Keys(w.apiPods))
	d := desired.Delivery{Source: "api", Kind: desired.Delta}
	w.version++
	switch {
	case len(uids) > 0 && w.chance(3):
		uid := pick(w, uids)
		w.track("API: delete %s", uid)
		delete(w.apiPods, uid)
		d.Removed = []types.UID{uid}
	case len(uids) > 0 && w.chance(2):
		p := w.apiPods[pick(w, uids)].DeepCopy()
		p.ResourceVersion = fmt.Sprint(w.version)
		p.Labels = map[string]string{"v": p.ResourceVersion}
		w.track("API: label %s", p.UID)
		w.apiPods[p.UID] = p
		d.Pods = []*corev1.Pod{p}
	default:
		p := &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: fmt.Sprintf("api%d", w.version), UID: types.UID(fmt.Sprintf("api-%d", w.version)), ResourceVersion: fmt.Sprint(w.version)},
			Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "demo:v1"}}},
		}
		w.track("API: create %s", p.UID)
		w.apiPods[p.UID] = p
		d.Pods = []*corev1.Pod{p}
	}
	if !w.apiDown {
		w.apiAnswers(d)
	}
}

func (w *podWorld) apiAnswers(d desired.Delivery) {
	w.apiSaid = maps.Clone(w.apiPods)
	maps.DeleteFunc(w.held, func(uid types.UID, why string) bool { return why == "the API says so" && w.apiSaid[uid] == nil })
	w.deliver(w.agent, d)
	for uid := range w.apiSaid {
		w.held[uid] = "the API says so"
	}
}
