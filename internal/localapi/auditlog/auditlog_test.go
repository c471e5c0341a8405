package auditlog

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/apiserver/pkg/apis/audit"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestDefaultPolicy(t *testing.T) {
	policy, err := LoadPolicy("")
	if err != nil {
		t.Fatal(err)
	}
	admin := &user.DefaultInfo{Name: "kubernetes-admin", Groups: []string{user.SystemPrivilegedGroup}}
	kubelet := &user.DefaultInfo{Name: "system:node:n1", Groups: []string{user.NodesGroup}}
	controller := &user.DefaultInfo{Name: "system:serviceaccount:kube-system:job-controller", Groups: []string{"system:serviceaccounts:kube-system"}}
	for _, tc := range []struct {
		user    user.Info
		request string // verb, group, resource and subresource
		want    audit.Level
	}{
		{admin, "get,,secrets,", audit.LevelMetadata},
		{admin, "get,,pods,exec", audit.LevelMetadata},
		{admin, "create,,serviceaccounts,token", audit.LevelMetadata},
		{admin, "delete,apps,deployments,", audit.LevelMetadata},
		{admin, "delete,,events,", audit.LevelMetadata},
		{admin, "list,,pods,", audit.LevelNone},
		{admin, "update,coordination.k8s.io,leases,", audit.LevelNone},
		{kubelet, "patch,,nodes,status", audit.LevelNone},
		{controller, "update,batch,jobs,status", audit.LevelNone},
		{controller, "create,,pods,", audit.LevelMetadata},
		{controller, "get,,secrets,", audit.LevelMetadata},
	} {
		r := strings.Split(tc.request, ",")
		attributes := authorizer.AttributesRecord{User: tc.user, ResourceRequest: true, Verb: r[0], APIGroup: r[1], Resource: r[2], Subresource: r[3]}
		if got := policy.EvaluatePolicyRule(attributes).Level; got != tc.want {
			t.Errorf("%s by %s: got %s, want %s", tc.request, tc.user.GetName(), got, tc.want)
		}
	}
}

const header = "apiVersion: audit.k8s.io/v1\nkind: Policy\n"

func TestPolicyAsSaved(t *testing.T) {
	for form, text := range testkit.Pasted(header + "rules:\n- level: None\n  users: [ann]\n- level: Metadata\n") {
		policy, err := parsePolicy([]byte(text))
		if err != nil {
			t.Fatalf("%s: %v", form, err)
		}
		for name, want := range map[string]audit.Level{"ann": audit.LevelNone, "bob": audit.LevelMetadata} {
			if got := policy.EvaluatePolicyRule(authorizer.AttributesRecord{User: &user.DefaultInfo{Name: name}}).Level; got != want {
				t.Errorf("%s: %s: got %s, want %s", form, name, got, want)
			}
		}
	}
}

func TestInvalidPolicy(t *testing.T) {
	for text, want := range map[string]string{
		header + "rules: [{level: None, user: [x]}]":     `line 3: rules[0].user: unknown field; did you mean "users"?`,
		header + "rules:\n- level: None\n  users: x":     "line 5: rules[0].users: expected a list",
		header + "rules:\n- level: None\n- level: All":   `line 5: rules[1].level: Unsupported value: "All": supported values`,
		header + "rules:\n\t- level: None":               "tab",
		header + "---\nrules: [{level: None}]":           "line 4: a second document",
		header + "rules: []":                             "line 3: rules: the policy has no rule",
		header:                                           "the policy has no rule",
		"kind: Policy\napiVersion: audit.k8s.io/v1beta1": "line 2: apiVersion: want audit.k8s.io/v1",
		"kind: policy\napiVersion: audit.k8s.io/v1":      "line 1: kind: want Policy",
		"": "the file is empty",
	} {
		if _, err := parsePolicy([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
}

func TestRotation(t *testing.T) {
	dir := t.TempDir()
	log := New(Config{Path: filepath.Join(dir, "audit.log"), MaxSize: 1, MaxBackups: 2, Report: func(err error) { t.Error(err) }})
	defer log.Backend().Shutdown()
	line := append(bytes.Repeat([]byte{'x'}, 1023), '\n')
	for range 5 * 1024 {
		_, _ = log.Write(line)
	}
	testkit.Until(t, "the log and two rotated files remain", func() bool {
		files, _ := os.ReadDir(dir)
		return len(files) == 3
	})
}

func TestFailureIsReportedOnce(t *testing.T) {
	blocker := filepath.Join(t.TempDir(), "logs")
	if err := os.WriteFile(blocker, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	var reports []error
	log := New(Config{Path: filepath.Join(blocker, "audit.log"), MaxSize: 1, MaxBackups: 1, Report: func(err error) { reports = append(reports, err) }})
	defer log.Backend().Shutdown()
	_, _ = log.Write([]byte("lost\n"))
	_, _ = log.Write([]byte("lost\n"))
	if err := os.Remove(blocker); err != nil {
		t.Fatal(err)
	}
	_, _ = log.Write([]byte("written\n"))
	if len(reports) != 2 || reports[0] == nil || reports[1] != nil {
		t.Errorf("got reports %v, want an error and then nil", reports)
	}
	if got, err := os.ReadFile(filepath.Join(blocker, "audit.log")); err != nil || string(got) != "written\n" {
		t.Errorf("got %q, %v", got, err)
	}
}

// Upstream's loader logs a raw warning for each key that it does not know.
func TestUpstreamGetsNoKeyInTheWrongCase(t *testing.T) {
	got, err := normalize([]byte(header + "rules: [{level: None, Users: [ann], verbs: [get]}]"))
	if want := `"rules":[{"level":"None","verbs":["get"]}]`; err != nil || !strings.Contains(string(got), want) {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}
