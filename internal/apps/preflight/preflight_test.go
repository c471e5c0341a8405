package preflight

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/client-go/kubernetes/fake"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestOrderOfChecks runs edits with several problems. Their outcomes must not depend on the order within a stage.
// They must depend on the order of any two adjacent stages, so a new stage needs an edit that shows why it is there.
func TestOrderOfChecks(t *testing.T) {
	const (
		missingPath = "volumes: [{name: v, hostPath: {path: /nonexistent, type: Directory}}]"
		usedPort    = "ports: [{containerPort: 1, hostPort: 90}]"
		nonRoot     = "securityContext: {runAsNonRoot: true}"
	)
	db := func(cpu, container, pod string) string {
		return strings.Replace(recreated("db", cpu, pod), "resources:", strings.TrimPrefix(container+", resources:", ", "), 1)
	}
	cases := map[string]struct {
		after        string
		hasImageData bool
		// want has a part of each problem's message, and what else has happened.
		want []string
	}{
		"a cause is reported once":  {after: db("3", usesGreeting, ""), hasImageData: true, want: []string{"a pod requests 3", "does not exist", "would lose its files"}},
		"a held edit pulls nothing": {after: db("1", mount, missingPath), want: []string{"/nonexistent does not exist"}},
		"the pulled image counts":   {after: db("1", usedPort, nonRoot), want: []string{"pulled", "runAsNonRoot"}},
		"only a port is in the way": {after: db("1", usedPort, ""), want: []string{"pulled", "httpd", "waits for a port"}},
	}

	imageData := filledDir(t)
	outcomes := func(stages [][]check) map[string][]string {
		all := map[string][]string{}
		for name, tc := range cases {
			r := edit(t, db("500m", "", ""), tc.after)
			n := servingNode(r.Before...)
			n.stages = stages
			if tc.hasImageData {
				n.agent.imageData = imageData
			}
			r.Pull = func(context.Context, Findings) error {
				n.agent.image = &runtimeapi.Image{}
				all[name] = append(all[name], "pulled")
				return nil
			}

			found := n.check(t, r)
			for _, p := range found.Problems() {
				all[name] = append(all[name], p.Message)
			}
			if found.PortWait != nil {
				all[name] = append(all[name], "waits for a port")
			}
			slices.Sort(all[name])
		}
		return all
	}

	want := outcomes(stages())
	for name, tc := range cases {
		isMissing := func(part string) bool { return !strings.Contains(fmt.Sprint(want[name]), part) }
		if len(want[name]) != len(tc.want) || slices.ContainsFunc(tc.want, isMissing) {
			t.Errorf("%s: got %q, want %q", name, want[name], tc.want)
		}
	}

	reversed := stages()
	for _, stage := range reversed {
		slices.Reverse(stage)
	}
	if diff := cmp.Diff(outcomes(reversed), want); diff != "" {
		t.Errorf("with each stage reversed: got -, want +:\n%s", diff)
	}

	for i := range len(stages()) - 1 {
		swapped := stages()
		swapped[i], swapped[i+1] = swapped[i+1], swapped[i]
		if cmp.Equal(outcomes(swapped), want) {
			t.Errorf("no edit shows that stage %d must precede stage %d", i, i+1)
		}
	}
}

func TestSharedSnapshot(t *testing.T) {
	r := edit(t, recreated("db", "500m", ""), recreated("db", "3", ""))
	n := servingNode(r.Before...)
	n.wantHold(t, r, "db: a pod requests 3")
	var err error
	n.Snapshot, err = n.Cluster.Snapshot(t.Context())
	testkit.Must(t, err)

	n.wantHold(t, r, "db: a pod requests 3")
	for _, action := range n.Cluster.Client.(*fake.Clientset).Actions() {
		if action.Matches("list", "pods") {
			t.Error("the check has listed the pods again")
		}
	}
}

func TestOtherEditsOfAPreview(t *testing.T) {
	other := parse(t, recreated("other", "1", ""))
	r := edit(t, recreated("db", "500m", ""), recreated("db", "1500m", ""))
	n := servingNode(slices.Concat(r.Before, other)...)
	n.wantHold(t, r, "db: would not fit")
	r.Whole = rollout.Edit{Before: slices.Concat(r.Before, other), After: r.After}
	n.wantHold(t, r, "")

	t.Log("an edit that fits by itself does not play the others")
	r = edit(t, recreated("db", "500m", ""), recreated("db", "600m", ""))
	alone := testing.AllocsPerRun(1, func() { n.check(t, r) })
	const others = 200
	var texts []string
	for i := range others {
		texts = append(texts, recreated(fmt.Sprint("app", i), "22m", ""))
	}
	all := strings.Join(texts, "\n---\n")
	r.Whole = rollout.Edit{Before: parse(t, all), After: parse(t, strings.ReplaceAll(all, "22m", "11m"))}
	if got := testing.AllocsPerRun(1, func() { n.check(t, r) }); got > alone+5*others {
		t.Errorf("got %v allocations among %d edits, and %v alone", got, others, alone)
	}
}
