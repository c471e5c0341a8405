package apps

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestGuessedRenameSaysSo replaces an application by another on the same port.
func TestGuessedRenameSaysSo(t *testing.T) {
	const shop, wiki = "shop/a=Deployment/shop@v1 shop/b=Service/shop@80", "wiki/a=Deployment/wiki@v2 wiki/b=Service/wiki@80"
	const guess = "taken as a rename of application shop"
	hold := func(a *application) {
		problem := a.documents()[0].Problem(manifest.ReasonNotApplied, "", "the volume is empty", "copy the data")
		a.forward = &check{change: revision.Edited, result: result{problems: []manifest.Problem{problem}}}
	}
	apply := func(a *application) {
		a.Apply(new(*a.desired), &rollout.Trial{Failure: &rollout.Failure{Message: "it keeps exiting"}}, time.Time{})
		a.noteRenamed()
	}

	for name, tc := range map[string]struct {
		outcome func(*application)
		// remedy is the part of the remedy that follows the guess.
		remedy string
	}{
		"held":        {hold, "remove the new files"},
		"rolled back": {func(a *application) { apply(a); a.RollBack(a.Fallback, time.Time{}) }, "remove the new files"},
		"failed":      {func(a *application) { apply(a); a.Fail() }, "do not roll back"},
		"good":        {func(a *application) { apply(a); a.Accept(); hold(a) }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			c := running(t, shop)
			follow(c, inputOf(t, wiki))
			follow(c, inputOf(t, wiki)) // the record has the new name by now
			a := c.apps["wiki"]
			tc.outcome(a)

			hint := append(a.heldProblems(), a.rolloutProblems(c.facts(a))...)[0].Hint
			if strings.Contains(string(hint), guess+" (if it is not, "+tc.remedy) != (tc.remedy != "") {
				t.Errorf("got the remedy %q, want after the guess: %q", hint, tc.remedy)
			}
			if got := a.view(c.facts(a)).RenameOf; (got == "shop") != (tc.remedy != "") {
				t.Errorf("got a rename of %q in the status", got)
			}
			if history := a.view(c.facts(a)).History; len(history) > 1 && !strings.HasPrefix(history[1].Message, guess) {
				t.Errorf("got the history %+v, want the guess at revision 2", history)
			}

			follow(c, inputOf(t, ""))
			follow(c, inputOf(t, wiki))
			if isNew := c.apps["wiki"].Active == nil; isNew != (tc.remedy == "remove the new files") {
				t.Errorf("after the files were removed and added again, they are a new application: got %t", isNew)
			}
		})
	}
}

// The new files run the same image on another directory, so the node would guess a rename, and hold it.
func TestDiffPredictsAGuessedRename(t *testing.T) {
	for image, want := range map[string]string{"db": "db held", "wiki": ""} {
		synctest.Test(t, func(t *testing.T) {
			n := startHoldNode(t)
			records, err := SavedRecords(n.dir, n.cfg.Parser)
			testkit.Must(t, err)
			added := n.workload("new", "/data}", "/new}", "image: db", "image: "+image)
			predictions, err := Predict(t.Context(), n.checks.Config, records, records["db"].Active.Documents, []manifest.Document{added}, nil)
			testkit.Must(t, err)

			var got string
			for _, p := range predictions {
				got += p.RenameOf
				if strings.Contains(fmt.Sprint(p.Problems), "would start on the empty") {
					got += " held"
				}
			}
			if got != want {
				t.Errorf("with the image %s: got %q, want %q", image, got, want)
			}
		})
	}
}

func TestMovedFilesAreNoGuess(t *testing.T) {
	const shop = "shop/a=Deployment/shop@v1 shop/b=Service/shop@80"
	for name, inputs := range map[string][]string{
		"a renamed directory": {"store/a=Deployment/shop@v1 store/b=Service/shop@80"},
		"an undone rename":    {"wiki/a=Deployment/wiki@v2 wiki/b=Service/wiki@80", shop},
	} {
		c := running(t, shop)
		for _, words := range inputs {
			follow(c, inputOf(t, words))
		}
		if got := c.sorted()[0].Rename; got != nil {
			t.Errorf("%s: got %+v, want no guess", name, got)
		}
	}
}
