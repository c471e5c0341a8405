package helmchart

import (
	"strings"
	"testing"
)

// parseHistory reads revisions written as STATUS:DIGEST, with a "!" for each failed attempt at "new".
// A "#" after those is an obstacle to the rollback. A "?" marks a deployed revision that has yet to prove
// itself, and a "<" one that has failed to.
func parseHistory(text, origin string) history {
	var h history
	for i, word := range strings.Fields(text) {
		status, digest, _ := strings.Cut(strings.TrimRight(word, "!#?<"), ":")
		r := revision{number: i + 1, status: status, digest: digest, origin: origin}
		if attempts := strings.Count(word, "!"); attempts > 0 {
			r.failure = failure{Digest: "new", Attempts: attempts}
		}
		if strings.HasSuffix(word, "#") {
			r.failure.Digest = digest
			r.failure.Obstacle = "data"
		}
		if strings.Contains(word, "?") {
			r.failure.Replaces = i
		}
		if strings.Contains(word, "<") {
			r.failure.LastGood = i
		}
		h = append(h, r)
	}
	return h
}

func TestPlan(t *testing.T) {
	for name, test := range map[string]struct {
		history       string
		foreign, busy bool
		always        bool
		want          step
	}{
		"no release":                         {history: "", want: stepInstall},
		"up to date":                         {history: "superseded:old deployed:new", want: stepNone},
		"edited":                             {history: "deployed:old", want: stepUpgrade},
		"installed by hand":                  {history: "deployed:", foreign: true, want: stepUpgrade},
		"a failed installation by hand":      {history: "failed:", foreign: true, want: stepUpgrade},
		"uninstalled with its history":       {history: "uninstalled:new", want: stepInstall},
		"a failed installation":              {history: "failed:new!", want: stepInstall},
		"an installation that keeps failing": {history: "failed:new! failed:new!!", want: stepNone},
		"a failed installation, edited":      {history: "failed:old", want: stepClear},
		"a failed upgrade":                   {history: "deployed:old failed:new!", want: stepRollback},
		"a rolled back upgrade":              {history: "superseded:old failed:new deployed:old!", want: stepNone},
		"a failed rollback":                  {history: "deployed:old superseded:new failed:old!", want: stepNone},
		"a failed rollback, undone":          {history: "deployed:new superseded:bad failed:new", want: stepUpgrade},
		"a stopped upgrade":                  {history: "deployed:old failed:new", want: stepUpgrade},
		"a stopped upgrade, edited":          {history: "deployed:old failed:bad", want: stepRollback},
		"data is at risk":                    {history: "deployed:old failed:new!#", want: stepNone},
		"data is at risk, edited":            {history: "deployed:old failed:bad!#", want: stepUpgrade},
		"data is at risk, undone":            {history: "deployed:new failed:bad!#", want: stepRollback},
		"data is at risk, but always":        {history: "deployed:old failed:new!#", always: true, want: stepRollback},
		"data is at risk, killed and edited": {history: "deployed:old pending-upgrade:bad#", want: stepDiscard},
		"ready once":                         {history: "superseded:old deployed:new?", want: stepProve},
		"ready once, edited":                 {history: "superseded:old deployed:other?", want: stepProve},
		"crashes later":                      {history: "superseded:old deployed:new<!", want: stepRollback},
		"crashes later, with data":           {history: "superseded:old deployed:new<!#", want: stepNone},
		"crashes later, with data, edited":   {history: "superseded:old deployed:bad<!#", want: stepUpgrade},
		"crashes later, with data, undone":   {history: "superseded:new deployed:bad<!#", want: stepRollback},
		"killed for its failure":             {history: "deployed:old pending-upgrade:new!", want: stepRollback},
		"a killed upgrade":                   {history: "deployed:old pending-upgrade:new", want: stepDiscard},
		"a killed upgrade, undone":           {history: "deployed:new pending-upgrade:bad", want: stepRollback},
		"a killed rollback":                  {history: "deployed:old failed:new! pending-rollback:old", want: stepRollback},
		"a killed installation":              {history: "pending-install:new", want: stepDiscard},
		"a killed installation, edited":      {history: "pending-install:old", want: stepClear},
		"a killed installation by hand":      {history: "pending-install:", foreign: true, want: stepDiscard},
		"a killed removal":                   {history: "uninstalling:new", want: stepUninstall},
		"an upgrade by hand in progress":     {history: "deployed:new pending-upgrade:new", busy: true, want: stepWait},
	} {
		t.Run(name, func(t *testing.T) {
			origin := originCreated
			if test.foreign {
				origin = ""
			}
			if got := plan(goal{digest: "new", installRetries: 1, overridesObstacles: test.always}, parseHistory(test.history, origin), !test.busy); got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

func TestOnlyCreatedReleasesAreRemoved(t *testing.T) {
	for r, want := range map[revision]step{
		{origin: originCreated}:               stepUninstall,
		{origin: originCreated, exempt: true}: stepNone,
		{origin: originAdopted}:               stepNone,
		{}:                                    stepNone,
	} {
		if got := planRemoval(history{r}); got != want {
			t.Errorf("%+v: got %q, want %q", r, got, want)
		}
	}
}

// A failed revision that was adopted as the base of a correction is not a good one.
func TestLastGood(t *testing.T) {
	h := parseHistory("superseded:old superseded:bad deployed:bad!# failed:new!", originCreated)
	h[2].failure.LastGood = 1
	if got := h.lastGood().number; got != 1 {
		t.Errorf("got revision %d, want 1", got)
	}
	// Helm removes the annotation of the deployed revision when an upgrade fails.
	rewritten := parseHistory("superseded:old deployed:bad failed:new!#", originCreated)
	rewritten[2].failure.LastGood = 1
	if got := rewritten.lastGood().number; got != 1 {
		t.Errorf("after a failed correction: got revision %d, want 1", got)
	}
	if h.obstacle() == "" {
		t.Error("the obstacle of the adopted revision is forgotten")
	}
	if got := parseHistory("superseded:old failed:bad!# deployed:old failed:new!", originCreated).obstacle(); got != "" {
		t.Errorf("after a rollback: got the obstacle %q", got)
	}
}
