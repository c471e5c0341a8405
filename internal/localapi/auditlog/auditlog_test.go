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

func TestInvalidPolicy(t *testing.T) {
	const header = "apiVersion: audit.k8s.io/v1\nkind: Policy\n"
	for text, want := range map[string]string{
		header + "rules: [{level: None, user: [x]}]": `unknown field "user"`,
		header + "rules: [{level: All}]":             "rules[0].level",
		header:                                       "0 rules",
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
