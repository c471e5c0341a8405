package helmchart

import (
	"strings"
	"testing"
)

// parseHistory reads revisions written as STATUS:DIGEST, with a "!" for each failed attempt at "new".
// A "~" is a passing cause. A "." marks the end of a removal, and a "+" one that can be undone.
func parseHistory(text, origin string) history {
	var h history
	for i, word := range strings.Fields(text) {
		status, digest, _ := strings.Cut(strings.TrimRight(word, "!~.+"), ":")
		r := revision{number: i + 1, status: status, digest: digest, origin: origin}
		if attempts := strings.Count(word, "!"); attempts > 0 {
			r.failure = failure{Digest: "new", Attempts: attempts}
		}
		r.failure.Passing = strings.Contains(word, "~")
		r.removed = strings.Contains(word, ".")
		r.restorable = strings.Contains(word, "+")
		h = append(h, r)
	}
	return h
}

func TestPlan(t *testing.T) {
	for name, test := range map[string]struct {
		history       string
		foreign, busy bool
		restore       bool
		limited       bool // to one more attempt
		want          step
	}{
		"no release":                         {history: "", want: stepInstall},
		"up to date":                         {history: "superseded:old deployed:new", want: stepNone},
		"edited":                             {history: "deployed:old", want: stepUpgrade},
		"installed by hand":                  {history: "deployed:", foreign: true, want: stepUpgrade},
		"a failed installation by hand":      {history: "failed:", foreign: true, want: stepUpgrade},
		"removed, and back in time":          {history: "uninstalled:new.+", want: stepRestore},
		"removed, and back with an edit":     {history: "uninstalled:old.+", want: stepRestore},
		"removed after a failure":            {history: "uninstalled:new.", want: stepPurge},
		"removed but for its hooks":          {history: "uninstalled:new+", want: stepUninstall},
		"a killed restore, edited":           {history: "uninstalled:old.+ pending-rollback:old", want: stepDiscard},
		"a failed installation":              {history: "failed:new!", want: stepInstall},
		"an installation that keeps failing": {history: "failed:new!!!!!!!!!!", want: stepInstall},
		"an installation with a limit":       {history: "failed:new!!", limited: true, want: stepNone},
		"a webhook is away":                  {history: "deployed:old failed:new!!!~", want: stepUpgrade},
		"a webhook is away, with a limit":    {history: "deployed:old failed:new!!~", limited: true, want: stepNone},
		"a failed installation, edited":      {history: "failed:old", want: stepClear},
		"a failed upgrade":                   {history: "deployed:old failed:new!", want: stepNone},
		"a failed upgrade, edited":           {history: "deployed:old failed:bad", want: stepUpgrade},
		"a stopped upgrade":                  {history: "deployed:old failed:new", want: stepUpgrade},
		"a rollback":                         {history: "superseded:new deployed:bad", restore: true, want: stepRollback},
		"a rollback after a failed hook":     {history: "deployed:new failed:bad", restore: true, want: stepRollback},
		"a rollback beyond Helm's history":   {history: "deployed:bad", restore: true, want: stepUpgrade},
		"an edit that repeats old values":    {history: "superseded:new deployed:other", want: stepUpgrade},
		"a retry after a rollback":           {history: "superseded:old failed:new deployed:old!", want: stepUpgrade},
		"a webhook prevents the rollback":    {history: "superseded:new superseded:bad failed:new!~", restore: true, want: stepRollback},
		"a failed rollback":                  {history: "superseded:new superseded:bad failed:new!", restore: true, want: stepNone},
		"a killed upgrade":                   {history: "deployed:old pending-upgrade:new", want: stepDiscard},
		"a killed upgrade, edited":           {history: "deployed:old pending-upgrade:bad", want: stepUpgrade},
		"a killed upgrade, undone":           {history: "deployed:new pending-upgrade:bad", restore: true, want: stepRollback},
		"a killed rollback":                  {history: "deployed:new failed:bad pending-rollback:new", restore: true, want: stepDiscard},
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
			g := goal{Goal: Goal{Digest: "new", Restore: test.restore}, retries: noLimit}
			if test.limited {
				g.retries = 1
			}
			if got := plan(g, parseHistory(test.history, origin), !test.busy); got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

func TestOnlyCreatedReleasesAreRemoved(t *testing.T) {
	for r, want := range map[revision]step{
		{origin: originCreated}:                stepUninstall,
		{origin: originCreated, exempt: true}:  stepNone,
		{origin: originAdopted}:                stepNone,
		{origin: originCreated, mark: "own"}:   stepUninstall,
		{origin: originCreated, mark: "other"}: stepNone,
		{}:                                     stepNone,
	} {
		if got := planRemoval(history{r}, absence{mark: "own"}); got != want {
			t.Errorf("%+v: got %q, want %q", r, got, want)
		}
	}
}

func TestPlanRemoval(t *testing.T) {
	for name, test := range map[string]struct {
		history string
		absence absence
		want    step
	}{
		"at once":                         {"deployed:a", absence{mayReturn: true}, stepUninstall},
		"delete hooks wait":               {"deployed:a", absence{mayReturn: true, hasDeleteHooks: true}, stepNone},
		"delete hooks run in the end":     {"deployed:a", absence{hasDeleteHooks: true}, stepUninstall},
		"interrupted":                     {"uninstalling:a+", absence{mayReturn: true}, stepUninstall},
		"install hooks are not run again": {"deployed:a", absence{mayReturn: true, hasInstallHooks: true}, stepUninstall},
		"a failed upgrade":                {"deployed:a failed:new!#", absence{mayReturn: true}, stepUninstall},
		"that with delete hooks":          {"deployed:a failed:new!#", absence{mayReturn: true, hasDeleteHooks: true}, stepNone},
		"that with install hooks":         {"deployed:a pending-upgrade:new", absence{mayReturn: true, hasInstallHooks: true}, stepNone},
		"a failed installation":           {"failed:new!", absence{mayReturn: true, hasDeleteHooks: true, hasInstallHooks: true}, stepUninstall},
		"delete hooks have begun":         {"superseded:a uninstalling:b", absence{mayReturn: true, hasDeleteHooks: true}, stepUninstall},
		"hooks are left":                  {"uninstalled:a+", absence{mayReturn: true}, stepUninstall},
		"it may return":                   {"uninstalled:a.+", absence{mayReturn: true}, stepNone},
		"it has not returned":             {"uninstalled:a.+", absence{}, stepPurge},
		"it has never worked":             {"uninstalled:a.", absence{mayReturn: true}, stepPurge},
	} {
		if got := planRemoval(parseHistory(test.history, originCreated), test.absence); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestPast(t *testing.T) {
	for text, want := range map[string]Past{
		"superseded:old deployed:new":                 {Applied: "new", Good: "new"},
		"deployed:old failed:new!":                    {Applied: "new", Good: "old"},
		"deployed:old pending-upgrade:new":            {Applied: "new", Good: "old"},
		"superseded:old superseded:new deployed:old!": {Applied: "old", Good: "old"},
	} {
		if got := parseHistory(text, originCreated).past(); got != want {
			t.Errorf("%s: got %+v, want %+v", text, got, want)
		}
	}
}

func TestPlanOfChangeOnTrial(t *testing.T) {
	for text, want := range map[string]step{
		"uninstalled:new.+": stepRestore,
		"uninstalled:old.+": stepRestore,
		"uninstalled:bad.+": stepPurge,
		"failed:new!":       stepNone,
		"failed:new!~":      stepInstall,
	} {
		g := goal{Goal: Goal{Digest: "new", Rejected: []string{"bad", "new"}, Watched: true}, retries: noLimit}
		if got := plan(g, parseHistory(text, originCreated), true); got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}
