package appstatus

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestExplainStoppedHolders(t *testing.T) {
	objects := func(name string) []health.Object { return []health.Object{health.ParseObject(name)} }
	apps := []control.Application{
		{Name: "caddy", Stopped: true, Services: objects("Service a/caddy")},
		{Name: "infra", StoppedWorkloads: objects("Deployment a/dns"), Services: objects("Service a/caddy-2")},
	}
	for holder, want := range map[string]string{
		"Service a/caddy":   "Service a/caddy is stopped, but retains the port for its next start; to free the port, remove the files of application caddy",
		"Deployment a/dns":  "Deployment a/dns is stopped, but retains the port for its next start; to free the port, remove it from the files of application infra",
		"Service a/caddy-2": "free it",
	} {
		conflict := hostport.Conflict{Holder: health.ParseObject(holder)}
		problem := health.Problem{Message: "(" + conflict.Error() + ").", Hint: "free it"}
		if got := ExplainStoppedHolders([]health.Problem{problem}, apps)[0].Hint; !strings.HasPrefix(string(got), want) {
			t.Errorf("%s: got %q, want %q", holder, got, want)
		}
	}
}
