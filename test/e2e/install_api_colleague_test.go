//go:build full

package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestColleague is the mirror of [TestBystander]: it checks that the guards against limited users do not stop an
// honest one. Each story (install_api_colleague_stories_test.go) takes place in two namespaces. The user has the administrator's
// account in one of them, and the role "edit" in the other. After each step the two namespaces must look the same,
// unless the story is about one of [colleagueExceptions].
func TestColleague(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	for _, story := range colleagueStories {
		n.subtest(story.name, func(t *testing.T) { story.run(t, n) })
	}
}

// A colleagueStory is what the owner and a user do in one namespace.
type colleagueStory struct {
	// name is also part of the namespaces' names.
	name string
	// exception is the reason for which the results of the last step differ, or "".
	exception string
	// Each step waits for its effects.
	steps []func(*colleague)
}

func (s colleagueStory) run(t *testing.T, n *node) {
	admin, limited := newColleague(n, s.name+"-admin", false), newColleague(n, s.name+"-limited", true)
	for i, step := range s.steps {
		var both sync.WaitGroup
		for _, c := range []*colleague{admin, limited} {
			both.Go(func() { c.subtest(fmt.Sprintf("step %d in %s", i+1, c.namespace), func(*testing.T) { step(c) }) })
		}
		both.Wait()
		if t.Failed() {
			return
		}

		if s.exception != "" && i == len(s.steps)-1 {
			if !slices.Contains(colleagueExceptions, s.exception) || slices.Equal(admin.observe(), limited.observe()) {
				t.Errorf("this exception is not listed, or no longer exists: %s", s.exception)
			}
			return
		}
		n.eventually(fmt.Sprintf("after step %d, the namespaces look the same", i+1), func() error {
			if diff := cmp.Diff(admin.observe(), limited.observe()); diff != "" {
				return errors.New("-administrator +limited account\n" + diff)
			}
			return nil
		})
		admin.before, limited.before = maps.Clone(admin.uids), maps.Clone(limited.uids)
	}
}

// A colleague is the user of one namespace. The methods of its node act as the owner.
type colleague struct {
	*node
	namespace, kubeconfig string
	isLimited             bool
	// results has the user's commands, and whether each has succeeded.
	results []string
	// uids has the objects at the last observation, and before those at the end of the previous step.
	uids, before map[string]types.UID
}

// newColleague creates a restricted namespace, and the account of its user.
func newColleague(n *node, namespace string, isLimited bool) *colleague {
	own := *n // the two colleagues of a story run at the same time
	own.env = slices.Clone(n.env)
	c := &colleague{node: &own, namespace: namespace, isLimited: isLimited, kubeconfig: filepath.Join(n.root, "admin.kubeconfig")}

	n.kubectlIn("{apiVersion: v1, kind: Namespace, metadata: {name: "+namespace+", labels: {pod-security.kubernetes.io/enforce: restricted}}}", "create", "-f", "-")
	if isLimited {
		c.kubeconfig = filepath.Join(n.t.TempDir(), "kubeconfig")
		n.holdfast("kubeconfig", "--user", namespace, "--role", "edit", "--namespace", namespace, "--server", n.report().API, "--file", c.kubeconfig)
	}
	c.awaitUser("kubectl get serviceaccount default")
	return c
}

// asUser runs a command of kubectl or helm with the user's account. args follow the words of the command.
func (c *colleague) asUser(command string, args ...string) (string, error) {
	c.t.Helper()
	words := strings.Fields(command)
	args = slices.Concat([]string{"--kubeconfig", c.kubeconfig, "--namespace", c.namespace}, words[1:], args)
	if words[0] == "kubectl" {
		return c.run("", kubectlBin, args...)
	}
	return c.try(append([]string{"helm"}, args...)...)
}

// attempt is asUser for a command whose success is compared.
func (c *colleague) attempt(command string, args ...string) (string, error) {
	c.t.Helper()
	out, err := c.asUser(command, args...)
	c.results = append(c.results, fmt.Sprintf("%s: succeeded: %t", command, err == nil))
	return out, err
}

// do is attempt for a command that must succeed.
func (c *colleague) do(command string, args ...string) string {
	c.t.Helper()
	out, err := c.attempt(command, args...)
	if err != nil {
		c.t.Fatalf("%s: %v\n%s", command, err, out)
	}
	return out
}

// awaitUser waits until a command of the user succeeds, and prints the texts.
func (c *colleague) awaitUser(command string, texts ...string) {
	c.t.Helper()
	c.eventually(command, func() error {
		out, err := c.asUser(command)
		if err != nil {
			return errors.New(out)
		}
		return containsAll(out, texts...)
	})
}

// chart returns the archive of a chart with one template.
func (c *colleague) chart(template string) string {
	c.t.Helper()
	return c.chartOf("app", "1.0.0", map[string]string{"templates/app.yaml": template})
}

// file returns the name of one of the owner's files, and application the name of its application.
func (c *colleague) file(name string) string        { return c.application(name) + ".yaml" }
func (c *colleague) application(name string) string { return c.namespace + "-" + name }

// ownerWrites writes a file whose documents are in the user's namespace.
func (c *colleague) ownerWrites(name, docs string) {
	c.t.Helper()
	c.write(c.file(name), strings.ReplaceAll(docs, "metadata: {", "metadata: {namespace: "+c.namespace+", "))
}

// helmChart returns a HelmChart. Its chart has a name of its own, so that the node sees no move between namespaces.
func (c *colleague) helmChart(name, template string) string {
	c.t.Helper()
	return c.namedChart(c.application(name), name, template)
}

// observe describes the namespace, in lines that have neither its name nor anything random.
func (c *colleague) observe() []string {
	c.t.Helper()
	var list struct {
		Items []struct {
			metav1.PartialObjectMetadata `json:",inline"`

			Data map[string]string
			Spec struct{ Replicas int }
		}
	}
	out := c.kubectl("get", "deployments,services,configmaps,secrets,persistentvolumeclaims", "-n", c.namespace, "-o", "json")
	testkit.Must(c.t, json.Unmarshal([]byte(out), &list))

	lines := slices.Clone(c.results)
	c.uids = map[string]types.UID{}
	for _, obj := range list.Items {
		name := obj.Kind + " " + obj.Name
		c.uids[name] = obj.UID
		delete(obj.Data, "release") // a revision has times
		lines = append(lines, fmt.Sprintf("%s: new: %t, terminating: %t, release: %q, file: %q, status: %q, replicas: %d, data: %v",
			name, c.before[name] != obj.UID, obj.DeletionTimestamp != nil, applier.ReleaseOf(&obj).Name,
			obj.Labels[wellknown.ManifestLabel], obj.Labels["status"], obj.Spec.Replicas, obj.Data))
	}

	report := c.report()
	for _, app := range report.Applications {
		if name, ok := strings.CutPrefix(app.Name, c.application("")); ok {
			lines = append(lines, fmt.Sprintf("application %s is %s at revision %d", name, app.State, app.Revision))
		}
	}
	for _, p := range slices.Concat(report.Problems, report.Warnings) {
		if p.Object.Namespace == c.namespace && p.Object.Kind != "Pod" {
			lines = append(lines, fmt.Sprintf("%s %s has the problem %s", p.Object.Kind, p.Object.Name, p.Code))
		}
	}
	slices.Sort(lines)
	return lines
}
