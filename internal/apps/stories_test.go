package apps

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/datadriven"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestStories runs the scripts in testdata/stories on the node of [TestSimulation]. The README there explains their
// commands. With -rewrite, the test replaces the expected results.
func TestStories(t *testing.T) {
	parser := apikinds.NewParser()
	paths, err := filepath.Glob("testdata/stories/*.txt")
	if err != nil || len(paths) == 0 {
		t.Fatalf("got %d stories and the error %v", len(paths), err)
	}

	for _, path := range paths {
		t.Run(strings.TrimSuffix(filepath.Base(path), ".txt"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &simulation{parser: parser, dir: t.TempDir(), parsed: map[string][]manifest.Document{}}
				w := &world{simulation: s, t: t, automatic: true, restartOnChange: true, applied: map[manifest.Key][]byte{}, triggers: sets.New[string]()}
				w.host = newStoryHost(t)

				defer w.lock()()
				defer w.killAgent()
				w.startAgent()
				datadriven.RunTest(t, path, (&story{world: w}).step)
			})
		})
	}
}

// A story runs the steps of one script.
type story struct {
	*world
	isDown bool
	// copiesUntilDeath, if not 0, is how many volumes the next "holdfast start --move-data" finishes.
	copiesUntilDeath int
	// shown are the problems after the previous step.
	shown []string
}

// step runs the commands of a step, lets the node come to rest, and describes what has happened.
func (s *story) step(_ *testing.T, d *datadriven.TestData) string {
	first := d.Cmd
	for _, arg := range d.CmdArgs {
		first += " " + arg.String()
	}
	s.host.lines = nil
	for line := range strings.Lines(first + "\n" + d.Input) {
		s.do(strings.ReplaceAll(line, "/srv/", s.host.root+"/srv/"))
	}

	if s.isDown {
		s.host.say("The node is down.")
	} else {
		s.pass(longPause)
		s.showStatus()
	}
	return strings.Join(s.host.lines, "\n")
}

// do runs one command.
func (s *story) do(line string) {
	switch words := strings.Fields(line); {
	case words[0] == "install":
		s.install(words[1], words[2:])
	case words[0] == "edit":
		s.app(words[1]).story.edit(words[2:])
		s.scan()
	case words[0] == "wait":
		d, err := time.ParseDuration(words[1])
		testkit.Must(s.t, err)
		s.unlocked(func() { time.Sleep(d) })
	case len(words) == 3 && words[1] == "writes":
		s.app(words[0]).writeFile(words[2])
	case len(words) == 2 && words[1] == "crashes":
		pod := s.app(words[0]).serving()
		pod.doomed, pod.failsFromNow = true, true
	case strings.TrimSpace(line) == "follow the remedy":
		s.followRemedy()
	case strings.HasPrefix(line, "the next move dies after "):
		s.copiesUntilDeath, _ = strconv.Atoi(words[5])
	case strings.TrimSpace(line) == "the agent dies":
		s.isDown = true
		s.killAgent()
	case strings.HasPrefix(line, "the record also lists "):
		s.addToRecord(words[4])
	case words[0] == "holdfast":
		s.holdfast(words[1], words[2:])
	case strings.HasPrefix(line, "kubectl delete pvc "):
		testkit.Must(s.t, s.host.api.CoreV1().PersistentVolumeClaims("default").Delete(s.t.Context(), words[3], metav1.DeleteOptions{}))
	case words[0] == "umount":
		s.host.unmount(words[1])
	case words[0] == "mount":
		s.host.mount(words[1])
	default:
		s.shell(line)
	}
}

func (s *story) shell(line string) {
	if out, err := exec.CommandContext(s.t.Context(), "sh", "-ec", line).CombinedOutput(); err != nil {
		s.t.Fatalf("%s: %v\n%s", line, err, out)
	}
}

// install adds an application, and waits until it is good. Its program writes the file "table".
func (s *story) install(name string, fields []string) {
	a := &simApp{w: s.world, name: name, story: storyFiles{}}
	a.story.edit(fields)
	a.stateful = len(a.story.mountPaths()) > 0 || a.story["VOLUME"] != ""
	a.declaresVolume = a.story["VOLUME"] == dataPath
	a.publish(false)
	s.apps = append(s.apps, a)
	s.scan()

	said := len(s.host.lines)
	a.require(s.await(longPause, func() bool { return a.state() == revision.Good }), "a first revision becomes good")
	s.host.lines = s.host.lines[:said]
	a.writeFile("table")
}

// followRemedy runs the command that "holdfast status" prints for a move.
func (s *story) followRemedy() {
	a := s.apps[0]
	a.require(a.advisesMove(), "a remedy has the command")
	args := []string{a.name, "--move-data"}
	if a.advisesOverwrite() {
		args = append(args, "--overwrite")
	}
	s.holdfast("start", args)
}

// holdfast runs a command of the node, and shows its error.
func (s *story) holdfast(verb string, args []string) {
	switch verb {
	case "down":
		s.down()
		return
	case "up":
		s.isDown = false
		s.startAgent()
		return
	}

	name, workload, isWorkload := strings.Cut(args[0], "/")
	object := health.Object{Kind: "Deployment", Namespace: "default", Name: workload}
	err := s.app(name).call(verb, func(ctx context.Context, c *Controller) error {
		switch {
		case verb == "stop" && isWorkload:
			return c.StopWorkload(ctx, name, object)
		case verb == "start" && isWorkload:
			return c.StartWorkload(ctx, name, object)
		case verb == "start" && slices.Contains(args, "--without-data"):
			return c.StartWithoutData(ctx, name)
		case verb == "start" && slices.Contains(args, "--move-data"):
			defer func() { s.copiesUntilDeath = 0 }()
			return s.moveData(ctx, c, name, slices.Contains(args, "--overwrite"), s.copiesUntilDeath)
		case verb == "rollback":
			number, _ := strconv.Atoi(args[len(args)-1]) // 0 if there is no number
			_, err := c.RollBack(ctx, name, number)
			return err
		default:
			return map[string]func(context.Context, string) error{"stop": c.Stop, "start": c.Start, "pause": c.Pause, "resume": c.Resume, "restart": c.Restart}[verb](ctx, name)
		}
	})
	if err != nil {
		s.host.say("holdfast %s fails: %v", verb, err)
	}
	s.pass(tick)
}

// down stops the agent and the containers, and records the data as "holdfast down" does.
func (s *story) down() {
	ctx := s.t.Context()
	if s.isDown {
		s.stopContainers()
		s.changeRecords(func(string) {
			_, err := RecordDown(ctx, s.dir, s.parser)
			testkit.Must(s.t, err)
		})
		return
	}

	s.isDown = true
	var record func(context.Context) error
	var err error
	s.unlocked(func() {
		record, err = s.agent.PrepareDown(ctx)
		s.agent.stop()
	})
	testkit.Must(s.t, err)
	s.stopContainers()
	s.unlocked(func() { err = record(ctx) })
	testkit.Must(s.t, err)
}

// addToRecord adds a path of the host to the stored data of an application that is down.
func (s *story) addToRecord(path string) {
	s.changeRecords(func(file string) {
		const key = `"stoppedData":[`
		data, err := os.ReadFile(file)
		testkit.Must(s.t, err)
		before, after, found := strings.Cut(string(data), key)
		if !found {
			s.t.Fatalf("no record has %s", key)
		}
		testkit.WriteFile(s.t, file, fmt.Sprintf("%s%s%q,%s", before, key, poddata.HostPath(path), after))
	})
}

// changeRecords writes the records to the real file, calls change with its path, and reads them back.
func (s *story) changeRecords(change func(path string)) {
	store, records := &revision.Store{Path: filepath.Join(s.dir, storeFile)}, map[string]*revision.Record{}
	for _, a := range s.apps {
		records[a.name] = a.record
	}
	testkit.Must(s.t, store.Save(records))
	change(store.Path)

	records, err := store.Load(s.parser)
	testkit.Must(s.t, err)
	for _, a := range s.apps {
		a.record = records[a.name]
	}
}

// showStatus describes the applications and their problems.
func (s *story) showStatus() {
	for _, view := range s.agent.Applications() {
		s.host.say("%s is %s at revision %d, and %s.", view.Name, view.State, view.Revision, s.app(view.Name).describePods())
	}

	var shown []string
	for _, p := range slices.Concat(s.agent.held, s.agent.problems) {
		text := fmt.Sprint(p.Message, p.Hint)
		shown = append(shown, text)
		s.host.say("%s: %s", cmp.Or(p.Severity, health.Error), p.Message)
		if slices.Contains(s.shown, text) {
			s.host.say("  > (as before)")
			continue
		}
		for clause := range strings.SplitAfterSeq(string(p.Hint), "; ") {
			s.host.say("  > %s", strings.TrimSpace(clause))
		}
	}
	s.shown = shown
}
