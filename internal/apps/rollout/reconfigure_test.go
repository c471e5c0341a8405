package rollout

import (
	"cmp"
	"context"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

const settingsVolume = "volumes: [{name: v, configMap: {name: settings}}]"

func TestReconfigure(t *testing.T) {
	const replaced, reported, waiting, nothing = "replaced", "reported", "waiting", "nothing"
	edited := epoch.Add(time.Hour)
	mounts, reads := web("app", mount, settingsVolume), web("app", usesGreeting, "")
	annotate := func(after, value string) string {
		return strings.Replace(mounts, after, after+"annotations: {"+RestartAnnotation+": '"+value+"'}, ", 1)
	}
	newPod := func(w *workload) { w.current[0].CreationTimestamp = metav1.NewTime(edited) }

	for name, tc := range map[string]struct {
		workload, data            string
		newImage, foreign, paused bool
		isOff                     bool
		live                      func(*workload)
		want                      string
	}{
		"mounted":                 {workload: mounts, want: replaced},
		"environment":             {workload: reads, want: replaced},
		"another key":             {workload: reads, data: "greeting: hello, other: new", want: nothing},
		"a retained key":          {workload: reads, data: "renamed: hello", foreign: true, want: nothing},
		"unused":                  {workload: web("app", "", ""), want: nothing},
		"another application":     {workload: mounts, foreign: true, want: replaced},
		"a paused application":    {workload: mounts, foreign: true, paused: true, want: reported},
		"reloads by itself":       {workload: annotate("metadata: {", "false"), want: nothing},
		"says so in the template": {workload: annotate("template: {metadata: {", "false"), want: nothing},
		"the setting is off":      {workload: mounts, isOff: true, want: reported},
		"asks for it":             {workload: annotate("metadata: {", "true"), isOff: true, want: replaced},
		"OnDelete":                {workload: mounts, live: func(w *workload) { w.manual = true }, want: reported},
		"slow controller":         {workload: mounts, live: func(w *workload) { w.stale = true }, want: waiting},
		"a pod raced the edit":    {workload: mounts, live: newPod, want: replaced},
		"one rollout for both":    {workload: mounts, newImage: true, live: newPod, want: nothing},
		"an old pod returns":      {workload: mounts, newImage: true, want: replaced},
		"started after the edit":  {workload: mounts, live: func(w *workload) { w.created = edited.Add(time.Second) }, want: nothing},
		"the clock was set back":  {workload: mounts, live: func(w *workload) { w.created = edited.Add(time.Hour) }, want: replaced},
		"has a stamp": {
			workload: annotate("metadata: {", "true"), want: nothing,
			live: func(w *workload) { w.template.Annotations = map[string]string{applier.StampAnnotation: "1"} },
		},
	} {
		t.Run(name, func(t *testing.T) {
			e := Edit{Before: parse(t, settings("greeting: hello")), After: parse(t, settings(cmp.Or(tc.data, "greeting: hi"))), RestartOnChange: !tc.isOff}
			before, after := parse(t, tc.workload), parse(t, tc.workload)
			if tc.newImage {
				after = parse(t, strings.Replace(tc.workload, `"app"`, `"app:2"`, 1))
			}
			if tc.foreign {
				e.Others = before
			} else {
				e.Before = append(e.Before, before...)
				e.After = append(e.After, after...)
			}
			if resolves := len(e.Images()) > 0 && !e.Images()[0].KeepsDigest; resolves != tc.newImage {
				t.Errorf("resolves tags: got %t, want %t", resolves, tc.newImage)
			}

			s := snapshotOf(1, podIn("ready", "old", epoch), edited.Add(PollInterval))
			if tc.live != nil {
				tc.live(s.workloads[webObject])
			}
			paused := sets.New[manifest.Key]()
			if tc.paused {
				paused.Insert(before[0].Key)
			}

			// A second edit that overtakes the first causes no second rollout.
			result := Settle(e.Reconfigure(e.Reconfigure(nil, "one", edited), "two", edited), s, paused)
			got := nothing
			switch {
			case result.Waiting:
				got = waiting
			case len(result.Replace) > 0:
				got = replaced
			case len(result.Remaining) > 0:
				got = reported
			}
			if got != tc.want || len(result.Replace)+len(result.Remaining) > 1 {
				t.Errorf("got %s (%+v), want %s", got, result, tc.want)
			}
		})
	}
}

func TestReconfigurationEndsWithItsContainers(t *testing.T) {
	left := []Reconfiguration{{Workload: parse(t, web("app", "", ""))[0].Key, Mounted: []string{"ConfigMap settings"}, Containers: []string{"old-run"}}}
	for pod, want := range map[string]int{"old": 1, "new": 0} {
		if got := Settle(left, snapshotOf(1, podIn("ready", pod, epoch), epoch), nil); len(got.Remaining) != want || len(got.Replace) > 0 {
			t.Errorf("with the %s pod: got %+v, want %d remaining", pod, got, want)
		}
	}
}

func TestRetainedPasswordReplacesNothing(t *testing.T) {
	rendering := func(password string) []manifest.Document {
		return parse(t, "{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {password: "+password+"}}", web("app", "envFrom: [{secretRef: {name: db}}]", ""))
	}
	applied := func(password string) DataFunc {
		return func(context.Context, manifest.Key) (Data, error) { return Data{"password": []byte(password)}, nil }
	}
	e := Edit{Before: rendering("random"), After: rendering("another"), RestartOnChange: true}
	e.Rendered = sets.New(e.After[0].Key)

	for password, want := range map[string]int{"first": 0, "chosen": 1} {
		all := e.Reconfigure(nil, "one", epoch)
		ReadSecrets(t.Context(), all, applied("first"))
		if got := WithoutUnchanged(t.Context(), all, applied(password)); len(got) != want {
			t.Errorf("with the %s password: got %+v, want %d", password, got, want)
		}

		// The first edit has failed before it was applied.
		all = e.Reconfigure(all, "two", epoch)
		ReadSecrets(t.Context(), all, applied("first"))
		if got := WithoutUnchanged(t.Context(), all, applied(password)); len(got) != want {
			t.Errorf("with the %s password after a second edit: got %+v, want %d", password, got, want)
		}
	}
}
