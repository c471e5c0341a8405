package lifetime

import (
	"fmt"
	"regexp"
	"strings"
)

// A mistake is a valid change that does not work.
type mistake string

// The node can see the first five before it applies them. The others show in the rollout.
const (
	wrongTag     mistake = "tag"     // the image does not exist
	newPort      mistake = "port"    // the Service has the port of a version whose image does not exist yet
	renamedLabel mistake = "label"   // in all objects, although a workload's selector is immutable
	wrongKey     mistake = "key"     // of a ConfigMap
	tooLarge     mistake = "unfit"   // the pod requests more CPU than the node has
	wrongCommand mistake = "command" // the container cannot be created
	crashing     mistake = "crash"   // the container starts, and exits
	neverReady   mistake = "unready" // the container starts, and fails its readiness probe
	migration    mistake = "job"     // a Job runs, and the container crashes

	// In these, the tag latest has moved to an image that crashes.
	harmlessEdit mistake = "edit"   // an edit resolves the tag again
	imageUpdate  mistake = "update" // "holdfast update" does
)

// mistakes returns those that are in the manifests.
func mistakes() []mistake {
	return []mistake{wrongTag, newPort, renamedLabel, wrongKey, tooLarge, wrongCommand, crashing, neverReady, migration}
}

func (k mistake) movesTag() bool { return k == harmlessEdit || k == imageUpdate }

// mayChangeData reports whether something new runs that could migrate data.
func (k mistake) mayChangeData(a app) bool {
	return k == migration || a.hasData() && (k == crashing || k == neverReady)
}

// missingTag is the only tag that the registry does not have.
const missingTag = "typo"

// shortDeadline replaces the progress deadline of ten minutes.
const shortDeadline = "30s"

// usesDatabase is what a migration shares with its workload. Among flat files, nothing else relates the two.
const usesDatabase = "envFrom: [{secretRef: {name: database}}]"

// spoil returns a workload's objects with the mistake.
func (k mistake) spoil(objects string) string {
	const container = "containers: [{name: app, "
	addField := func(field string) string { return strings.Replace(objects, container, container+field+", ", 1) }
	switch k {
	case wrongTag:
		return regexp.MustCompile(`lifetime:\w+`).ReplaceAllString(objects, "lifetime:"+missingTag)
	case newPort:
		return strings.Replace(wrongTag.spoil(objects), "targetPort: 8080", "targetPort: 8081", 1)
	case renamedLabel:
		return strings.ReplaceAll(objects, "{app: app}", "{app: renamed}")
	case wrongKey:
		return addField("env: [{name: SETTING, valueFrom: {configMapKeyRef: {name: kube-root-ca.crt, key: typo}}}]")
	case tooLarge:
		return addField("resources: {requests: {cpu: 1000}}")
	case wrongCommand:
		return addField("command: [/typo]")
	case migration:
		return crashing.spoil(addField(usesDatabase))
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

// A badEdit is the version with a mistake that is in the files of model.broken.
type badEdit struct {
	spec
	// needsOperator is set while the node must not roll back, since the edit may have migrated data.
	needsOperator bool
}

// possibleMistakes returns APP:MISTAKE for each application that serves from a workload.
func possibleMistakes(m *model) (args []string) {
	// A node with an accident must not blame the edit.
	if !m.roomy() || m.registryAway {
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

// registryApp is the application whose image is in the registry.
const registryApp = "web"

// While tagMovedFile exists, the registry's tag latest names an image that crashes.
const tagMovedFile = filesDir + "/tag-moved"

func canUseLatest(m *model) bool {
	return m.roomy() && !m.registryAway && m.running(appNamed(registryApp))
}

func useLatest(m *model, _ string) []string {
	m.usedLatest = true
	s := m.manifests[registryApp]
	s.latest = true
	m.manifests[registryApp] = s
	return edit(m, registryApp)
}

func possibleBadImages(m *model) []string {
	if !canUseLatest(m) || !m.manifests[registryApp].latest {
		return nil
	}
	return []string{registryApp + ":" + string(harmlessEdit), registryApp + ":" + string(imageUpdate)}
}

// makeMistake writes a bad version of a manifest. The model retains the good one.
func makeMistake(m *model, arg string) []string {
	name, kind, _ := strings.Cut(arg, ":")
	s := m.manifests[name]
	s.mistake = mistake(kind)
	m.edits++
	s.revision = m.edits
	m.last.isBadEdit = true
	commands := m.changeFiles(name, func() {
		m.broken = name
		m.badEdit = &badEdit{spec: s, needsOperator: s.mistake.mayChangeData(appNamed(name))}
	})

	const moveTag = "touch " + tagMovedFile
	switch s.mistake {
	case harmlessEdit:
		return append([]string{moveTag}, commands...)
	case imageUpdate:
		return []string{moveTag, "holdfast update"}
	default:
		return commands
	}
}

// makeMistakeAndReboot cuts the power before the node has reacted, or in the middle of the rollout.
func makeMistakeAndReboot(m *model, arg string) []string {
	commands := makeMistake(m, arg)
	m.last.isBadEdit = false // the reboot would count as its downtime
	m.last.interruptsTrial = true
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
	return []string{rollBackApp + m.broken}
}
