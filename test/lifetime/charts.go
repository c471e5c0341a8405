package lifetime

import (
	"fmt"
)

// chartApp is the application that is installed from a chart.
const chartApp = "chart"

// canChangeChart reports whether the chart's application serves on a node that knows these changes.
func canChangeChart(m *model) bool {
	return !m.released() && m.roomy() && m.running(appNamed(chartApp))
}

func canChangeRelease(m *model) bool { return canChangeChart(m) && !m.manifests[chartApp].plain }

// renameChart gives the release another name. Its objects keep theirs, so the new release adopts the claim.
func renameChart(m *model, _ string) []string {
	s := m.manifests[chartApp]
	s.renamed = !s.renamed
	return append(m.write(chartApp, s), awaitReleases(s))
}

// swapChart replaces the chart by the plain manifests of its objects, or those by the chart.
func swapChart(m *model, _ string) []string {
	s := m.manifests[chartApp]
	s.plain = !s.plain
	return append(m.write(chartApp, s), awaitReleases(s))
}

// awaitReleases waits until the only deployed release is that of a spec, if it has one.
func awaitReleases(s spec) string {
	want := s.releaseName(chartApp)
	if s.plain {
		want = ""
	}
	const deployed = "kubectl get secrets -n " + chartApp + " -l owner=helm,status=deployed -o jsonpath='{..labels.name}'"
	return until(`[ "$(` + deployed + `)" = "` + want + `" ]`)
}

func (s spec) releaseName(app string) string {
	if s.renamed {
		return app + "-renamed"
	}
	return app
}

func releaseObjects(m *model) []string {
	if !canChangeRelease(m) {
		return nil
	}
	return []string{"deployment", "service"}
}

// deleteReleaseObject deletes an object behind Helm's back. The pod of a Deployment stops first.
func deleteReleaseObject(_ *model, resource string) []string {
	return []string{"kubectl delete " + resource + " app -n " + chartApp + " --cascade=foreground"}
}

func interruptions(m *model) []string {
	if !canChangeRelease(m) {
		return nil
	}
	return []string{"restart", "kill"}
}

// interruptHook stops the agent while the hook of an upgrade runs, and waits for that upgrade. The next
// version has no hook, so that a later mistake is rolled back as in any other application.
func interruptHook(m *model, how string) []string {
	m.edits++
	s := m.manifests[chartApp]
	s.revision = m.edits
	s.hook = true
	commands := m.write(chartApp, s)
	commands = append(commands, until("kubectl get job migrate -n "+chartApp))
	if how == "kill" {
		commands = append(commands, "systemctl kill --kill-whom=main --signal=KILL holdfast")
	} else {
		commands = append(commands, "holdfast restart")
	}
	hasRevision := fmt.Sprintf(`kubectl get deployment app -n %s -o jsonpath='{..containers[0].args[1]}' | grep -x %d`, chartApp, s.revision)
	commands = append(commands, until(hasRevision), "kubectl rollout status deployment app -n "+chartApp)

	s.hook = false
	return append(commands, m.write(chartApp, s)...)
}

// hookManifest returns a migration that Helm does not delete before it runs it again.
func hookManifest() string {
	const annotations = "{helm.sh/hook: pre-upgrade, helm.sh/hook-delete-policy: hook-succeeded}"
	return object("batch/v1", "Job", "{name: migrate, annotations: "+annotations+"}",
		`spec: {template: {spec: {restartPolicy: Never, containers: [{name: app, image: "`+archiveImage+`", args: [sleep, 10s]}]}}}`)
}
