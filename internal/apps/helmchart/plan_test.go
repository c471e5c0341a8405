package helmchart

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// parseHistory reads revisions written as STATUS:DIGEST, with a "!" for each failed attempt at "new".
// A "#" after those is an obstacle to the rollback. A "?" marks a deployed revision that has yet to prove
// itself, and a "<" one that has failed to. A "~" is a passing cause. A "." marks the end of a removal, and
// a "+" one that can be undone.
func parseHistory(text, origin string) history {
	var h history
	for i, word := range strings.Fields(text) {
		status, digest, _ := strings.Cut(strings.TrimRight(word, "!#?<~.+"), ":")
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
		always        bool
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
		"a webhook is away, with a limit":    {history: "deployed:old failed:new!!~", limited: true, want: stepRollback},
		"a webhook is away, edited":          {history: "deployed:old failed:bad~", want: stepRollback},
		"a webhook prevents the rollback":    {history: "deployed:old superseded:new failed:old!~", want: stepRollback},
		"rolled back, with an attempt left":  {history: "superseded:old failed:new deployed:old!", limited: true, want: stepUpgrade},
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
		"crashes later, with data":           {history: "superseded:old deployed:new<!#", want: stepProve},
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
			g := goal{digest: "new", retries: noLimit, overridesObstacles: test.always}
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
		{origin: originCreated}:               stepUninstall,
		{origin: originCreated, exempt: true}: stepNone,
		{origin: originAdopted}:               stepNone,
		{}:                                    stepNone,
	} {
		if got := planRemoval(history{r}, absence{}); got != want {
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

// The agent may stop between the end of Helm and its own record.
func TestUpgradeIsOnTrialWithoutARecord(t *testing.T) {
	for version, wantObstacle := range map[string]bool{"4": false, "6": true} {
		r, _ := revisionOf(&metav1.ObjectMeta{Labels: map[string]string{"version": version, "status": statusDeployed, replacesLabel: "3"}})
		if r.failure.Replaces != 3 || (r.failure.Inherited != "") != wantObstacle {
			t.Errorf("revision %s: got %+v", version, r.failure)
		}
	}
}

func TestProblemOfConfig(t *testing.T) {
	ch := &chart{doc: manifest.Document{Key: manifest.Key{Kind: chartKind, Namespace: "kube-system", Name: "shop"}}}
	for name, test := range map[string]struct {
		object health.Object
		text   string
		want   bool
	}{
		"its config":          {object: health.Object{Kind: configKind, Namespace: "kube-system", Name: "shop"}, want: true},
		"a misspelled kind":   {object: health.Object{Kind: "HelmchartConfig", Name: "shop"}, want: true},
		"another's config":    {object: health.Object{Kind: configKind, Namespace: "kube-system", Name: "blog"}},
		"another kind":        {object: health.Object{Kind: "Secret", Namespace: "kube-system", Name: "shop"}},
		"a syntax error":      {text: "kind: HelmChartConfig\nmetadata: {name: shop", want: true},
		"a longer name":       {text: "kind: HelmChartConfig\nmetadata: {name: shop-db, namespace: workshop"},
		"one in another file": {text: "kind: Secret\nmetadata: {name: shop"},
	} {
		read := func(string) []byte { return []byte(test.text) }
		if got := isProblemOfConfig(manifest.Problem{Object: test.object}, ch, read); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

func TestRollbackCauseSurvivesAnInterruption(t *testing.T) {
	cause := failure{Digest: "bad", Attempts: 1, Message: "it crashes", LastGood: 1}
	failed := revision{status: statusDeployed, failure: cause}
	interrupted := revision{status: statusRollingBack}
	for name, tc := range map[string]struct {
		history history
		want    failure
	}{
		"not interrupted":        {history{failed}, cause},
		"interrupted":            {history{failed, interrupted}, cause},
		"interrupted twice":      {history{failed, interrupted, interrupted}, cause},
		"an interrupted upgrade": {history{failed, {status: "pending-upgrade"}}, failure{}},
		"nothing has failed":     {history{{status: statusDeployed, failure: failure{Replaces: 1}}, interrupted}, failure{}},
	} {
		if got := tc.history.rollbackCause(); got != tc.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
		}
	}
}
