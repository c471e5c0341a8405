package lifetime

import (
	"fmt"
	"strings"
)

// A mistake is a valid edit of a manifest that does not work.
type mistake string

// The node can see the first three before it applies them. The others show in the rollout.
const (
	wrongTag     mistake = "tag"     // the image does not exist
	renamedLabel mistake = "label"   // throughout the file, although a workload's selector is immutable
	wrongKey     mistake = "key"     // of a ConfigMap
	tooLarge     mistake = "unfit"   // the pod requests more CPU than the node has
	wrongCommand mistake = "command" // the container cannot be created
	crashing     mistake = "crash"   // the container starts, and exits
	neverReady   mistake = "unready" // the container starts, and fails its readiness probe
)

func mistakes() []mistake {
	return []mistake{wrongTag, renamedLabel, wrongKey, tooLarge, wrongCommand, crashing, neverReady}
}

// startsContainer reports whether the bad version runs, and so may migrate data.
func (k mistake) startsContainer() bool { return k == crashing || k == neverReady }

// missingTag is the only tag that the registry does not have.
const missingTag = "typo"

// shortDeadline replaces the progress deadline of ten minutes.
const shortDeadline = "30s"

// spoil returns a workload's objects with the mistake.
func (k mistake) spoil(objects string) string {
	const container = "containers: [{name: app, "
	addField := func(field string) string { return strings.Replace(objects, container, container+field+", ", 1) }
	switch k {
	case wrongTag:
		return strings.Replace(objects, `lifetime:1"`, "lifetime:"+missingTag+`"`, 1)
	case renamedLabel:
		return strings.ReplaceAll(objects, "{app: app}", "{app: renamed}")
	case wrongKey:
		return addField("env: [{name: SETTING, valueFrom: {configMapKeyRef: {name: kube-root-ca.crt, key: typo}}}]")
	case tooLarge:
		return addField("resources: {requests: {cpu: 1000}}")
	case wrongCommand:
		return addField("command: [/typo]")
	case crashing:
		return addField("command: [/app, typo]")
	case neverReady:
		objects = addField("readinessProbe: {periodSeconds: 2, tcpSocket: {port: 1}}")
		for _, kind := range []string{"Deployment", "StatefulSet"} {
			head := "kind: " + kind + "\nmetadata: {"
			objects = strings.Replace(objects, head, head+"annotations: {holdfast.dev/progress-deadline: "+shortDeadline+"}, ", 1)
		}
		return objects
	default:
		return objects
	}
}

// A badEdit is a mistake that is in the file of model.broken.
type badEdit struct {
	mistake mistake
	// needsOperator is set while the node must not roll back, since the edit may have migrated data.
	needsOperator bool
}

// possibleMistakes returns APP:MISTAKE for each application that serves from a workload.
func possibleMistakes(m *model) (args []string) {
	// An upgraded node does not roll back, and one with an accident must not blame the edit.
	isHealthy := m.roomy() && !m.registryAway
	if m.installed != current || !isHealthy {
		return nil
	}
	for _, a := range apps() {
		if a.kind == "Pod" || !m.running(a) {
			continue
		}
		for _, k := range mistakes() {
			args = append(args, a.name+":"+string(k))
		}
	}
	return args
}

// makeMistake writes a bad version of a manifest. The model retains the good one.
func makeMistake(m *model, arg string) []string {
	name, kind, _ := strings.Cut(arg, ":")
	a := appNamed(name)
	k := mistake(kind)
	m.edits++
	m.broken = name
	m.badEdit = &badEdit{mistake: k, needsOperator: k.startsContainer() && a.hasData()}
	m.last.isBadEdit = true

	s := m.manifests[name]
	s.revision = m.edits
	s.mistake = k
	return []string{writeFile(manifestFile(name), a.manifest(s))}
}

// makeMistakeAndReboot cuts the power before the node has reacted, or in the middle of the rollout.
func makeMistakeAndReboot(m *model, arg string) []string {
	commands := makeMistake(m, arg)
	m.last.isBadEdit = false // the reboot would count as its downtime
	seconds := []int{0, 3, 15}[m.edits%3]
	return append(commands, fmt.Sprint("sleep ", seconds), cutPower)
}

// waitsForRollback reports whether a bad edit keeps the application down until the operator decides.
func (m *model) waitsForRollback(a app) bool {
	return m.broken == a.name && m.badEdit != nil && m.badEdit.needsOperator
}

func canRollBack(m *model) bool {
	return m.badEdit != nil && m.badEdit.needsOperator && m.writable()
}

func rollBack(m *model, _ string) []string {
	m.badEdit.needsOperator = false
	return []string{"holdfast rollback " + manifestFile(m.broken)}
}
