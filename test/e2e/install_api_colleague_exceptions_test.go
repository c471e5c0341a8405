package e2e

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// The cases in which a limited account gets another result in its namespace than the administrator's.
const (
	exceptRole      = "The role `edit` cannot write Roles, RoleBindings, quotas or cluster-wide objects, so it cannot install a chart that has them."
	exceptHelmChart = "The account can test the release of a HelmChart, but cannot upgrade it, roll it back or uninstall it."
	exceptSameName  = "A HelmChart replaces the account's release of the same name, and its history, instead of upgrading it."
	exceptUnread    = "If the account's `helm upgrade` renames a workload, the new pod can start before the old one has stopped, as in a cluster."
	exceptPorts     = "The account can publish only the ports that you have listed, not on 127.0.0.1, and cannot choose their addresses with `externalIPs` or `loadBalancerIP`."
	exceptClaims    = "The account cannot delete a claim that your files or charts define, including the claims of their StatefulSets."
	exceptServices  = "The account cannot create a Service that your files or charts define, or change its `spec`."
	exceptName      = "A HelmChart that downloads from the account's Service must name that Service with `.svc`."
	exceptLimits    = "The size of the account's objects and the amount of its Events are limited."
)

// colleagueExceptions has them in the order of the manual. TestColleague has a story for each of the first three.
// The fourth is a race, and the guards of the others have tests of their own.
var colleagueExceptions = []string{exceptRole, exceptHelmChart, exceptSameName, exceptUnread, exceptPorts, exceptClaims, exceptServices, exceptName, exceptLimits}

func TestColleagueExceptionsAreInTheManual(t *testing.T) {
	page, err := os.ReadFile("../../docs/install/api-access.md")
	testkit.Must(t, err)
	_, section, _ := strings.Cut(string(page), "\n## Limited accounts\n")
	section, _, _ = strings.Cut(section, "\n#")
	section = regexp.MustCompile(`\[([^]]*)\]\([^)]*\)`).ReplaceAllString(section, "$1")

	var listed []string
	for line := range strings.SplitSeq(section, "\n") {
		if item, ok := strings.CutPrefix(line, "- "); ok {
			listed = append(listed, item)
		}
	}
	if diff := cmp.Diff(colleagueExceptions, listed); diff != "" {
		t.Errorf("(-test +manual):\n%s", diff)
	}
}
