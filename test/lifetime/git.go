package lifetime

import (
	"fmt"
	"slices"
	"strings"
)

// Paths of the git server. They outlive the machine.
const (
	gitDir     = "/var/lib/git"
	gitWorkDir = gitDir + "/work"
	stallFile  = gitDir + "/stall"
)

const git = "git -C " + gitWorkDir + " -c user.name=operator -c user.email=operator@example.com "

// repositorySettings returns the section manifestRepository. Its polls are so frequent that they meet all
// other steps.
func (m *model) repositorySettings() string {
	if !m.followsGit {
		return ""
	}
	return "manifestRepository: {url: 'http://127.0.0.1:5001/fleet.git', ref: main, interval: 3s}\n"
}

// push commits the work tree with a new version of the ConfigMap that the repository always has.
func (m *model) push() []string {
	m.edits++
	return []string{
		writeFile(gitWorkDir+"/fleet.yaml", fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: fleet}, data: {edit: '%d'}}\n", m.edits)),
		git + "add --all",
		git + "commit --quiet --message edit",
		git + "push --quiet " + gitDir + "/fleet.git HEAD:refs/heads/main",
	}
}

// awaitPush waits until the API has the last push.
func (m *model) awaitPush() string {
	return until(fmt.Sprintf(`[ "$(kubectl get configmap fleet -o jsonpath={.data.edit})" = %d ]`, m.edits))
}

// gitPush sets the repository up, unless that was done before, and deploys a commit.
func gitPush(m *model, _ string) []string {
	m.last.keepsContainers = true
	if m.followsGit {
		return append(m.push(), m.awaitPush())
	}
	m.followsGit = true
	create := []string{"git init --quiet --bare " + gitDir + "/fleet.git", "git init --quiet " + gitWorkDir}
	return append(slices.Concat(create, m.push()), m.writeConfig(), "holdfast restart", m.awaitPush())
}

func canMoveToGit(m *model, a app) bool {
	return m.roomy() && m.running(a) && m.manifests[a.name].layout == oneFile && !m.registryAway && !m.mayLackImage
}

// gitAway moves an application's file to the repository, and takes the server away until the node warns.
// The application must serve, also after a reboot, and the node must catch up by itself.
func gitAway(m *model, arg string) []string {
	name, during, _ := strings.Cut(arg, ":")
	local := m.manifestFile(name)
	committed := gitWorkDir + "/" + name + ".yaml"
	const isUnreachable = "holdfast status | grep -q 'cannot fetch http://127.0.0.1:5001'"

	commands := append(gitPush(m, ""), "cp "+local+" "+committed)
	commands = append(commands, m.push()...)
	commands = append(commands, m.awaitPush(), "rm "+local, "sync -f "+manifestDir, "systemctl disable --now git")
	if during == "reboot" {
		m.last.keepsContainers = false
		commands = append(commands, cutPower)
	}
	commands = append(commands, until(isUnreachable), until(fmt.Sprintf("curl -fs -o /dev/null http://127.0.0.1:%d/", appNamed(name).port)))

	// The file returns to the manifest directory.
	commands = append(commands, m.write(name, m.manifests[name])...)
	commands = append(commands, "rm "+committed)
	commands = append(commands, m.push()...)
	return append(commands, "systemctl enable --now git", m.awaitPush())
}

// gitKill kills a process, or cuts the power, while the node downloads a commit.
func gitKill(m *model, victim string) []string {
	commands := append(gitPush(m, ""), "touch "+stallFile)
	commands = append(commands, m.push()...)
	commands = append(commands, until("test ! -e "+stallFile))
	if victim == "power" {
		m.last.keepsContainers = false
		return append(commands, cutPower, m.awaitPush())
	}
	return append(commands, signal("KILL", victim), m.awaitPush(), until("! pgrep --older 10 -x holdfast-git"))
}
