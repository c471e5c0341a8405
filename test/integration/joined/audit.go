package joined

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	auditv1 "k8s.io/apiserver/pkg/apis/audit/v1"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
)

// auditPolicy makes the API server log the requests of nodes, without their bodies.
const auditPolicy = `apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- {level: Metadata, userGroups: ["` + user.NodesGroup + `"]}
- {level: None}
`

// startControlPlane starts a control plane that logs the requests of nodes to the file audit.
func startControlPlane(t testing.TB, cfg Config) (c *controlplane.Test, audit string) {
	t.Helper()
	dir := t.TempDir()
	policy, audit := filepath.Join(dir, "policy.yaml"), filepath.Join(dir, "audit.log")
	if err := os.WriteFile(policy, []byte(auditPolicy), 0o600); err != nil {
		t.Fatal(err)
	}
	args := append([]string{"--audit-policy-file=" + policy, "--audit-log-path=" + audit}, cfg.APIServer...)
	return controlplane.Start(t, controlplane.Config{
		Arguments: map[controlplane.Component][]string{controlplane.APIServer: args, controlplane.ControllerManager: cfg.ControllerManager},
	}), audit
}

// A Request is a request from the node to the API server.
type Request struct {
	Verb string // get, list, watch, patch …
	URI  string // with the query
	Code int    // of the response
}

// Requests returns the node's requests for a resource, such as pods, or for all resources if it is
// "". They span restarts of the agent and the API server and are ordered by response. A request is
// missing if the API server was killed while serving it.
func (n *Node) Requests(resource string) []Request {
	n.t.Helper()
	data, err := os.ReadFile(n.audit)
	n.must("read the audit log", err)
	var all []Request
	seen := map[string]bool{} // a watch is logged when it starts and again when it ends
	for line := range bytes.Lines(data) {
		var e auditv1.Event
		if err := json.Unmarshal(line, &e); err != nil {
			continue // truncated by a kill
		}
		mine := e.User.Username == "system:node:"+n.Name && (resource == "" || e.ObjectRef != nil && e.ObjectRef.Resource == resource)
		if !mine || seen[string(e.AuditID)] || e.ResponseStatus == nil {
			continue
		}
		seen[string(e.AuditID)] = true
		all = append(all, Request{Verb: e.Verb, URI: e.RequestURI, Code: int(e.ResponseStatus.Code)})
	}
	return all
}

// Lists returns the requests that made the API server send a whole collection: lists, and watches
// with initial events.
func Lists(requests []Request) []Request {
	var lists []Request
	for _, r := range requests {
		if r.Verb == "list" || strings.Contains(r.URI, "sendInitialEvents=true") {
			lists = append(lists, r)
		}
	}
	return lists
}
