package lifetime

import (
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// A layout is a way to arrange the manifests of an application. It must not affect the outcome of a change.
type layout string

const (
	oneFile       layout = "file"
	directory     layout = "directory"     // a file for each object
	flatFiles     layout = "flat"          // the same, at the top of the manifest directory
	kustomization layout = "kustomization" // a directory with a kustomization.yaml
	gathered      layout = "gathered"      // the same, below a kustomization that gathers several applications
	packaged      layout = "chart"         // a HelmChart
)

func layouts() []layout {
	return []layout{oneFile, directory, flatFiles, kustomization, gathered, packaged}
}

// gatheringDir has the kustomization that lists the gathered applications. In the manifest directory itself,
// that kustomization would have to list the files of all other layouts too.
const gatheringDir = manifestDir + "/apps"

// path returns the file that has an application's object of a kind.
func (l layout) path(app, kind string) string {
	name := strings.ToLower(kind) + ".yaml"
	switch l {
	case directory, kustomization:
		return path.Join(manifestDir, app, name)
	case gathered:
		return path.Join(gatheringDir, app, name)
	case flatFiles:
		return path.Join(manifestDir, app+"-"+name)
	default:
		return path.Join(manifestDir, app+".yaml")
	}
}

// filePattern matches the files of an application in any layout.
func filePattern(app string) string { return `\b` + app + `([-/]\w+)?\.yaml` }

// manifestFile returns the file that has an application's workload.
func (m *model) manifestFile(name string) string {
	return m.manifests[name].layout.path(name, appNamed(name).kind)
}

var kindLine = regexp.MustCompile(`(?m)^kind: (\w+)`)

// files returns the contents of an application's files by path.
func (a app) files(s spec) map[string]string {
	files := map[string]string{}
	var names []string
	for _, document := range strings.Split(a.manifest(s), "---\n")[1:] {
		file := s.layout.path(a.name, kindLine.FindStringSubmatch(document)[1])
		files[file] += "---\n" + document
		names = append(names, path.Base(file))
	}
	if s.layout == kustomization || s.layout == gathered {
		files[s.layout.path(a.name, "Kustomization")] = resourceList(names)
	}
	return files
}

func resourceList(names []string) string { return "resources: [" + strings.Join(names, ", ") + "]\n" }

// files returns what an application has on disk, with a bad edit if there is one, and the kustomization
// that gathers applications.
func (m *model) files(name string) map[string]string {
	files := map[string]string{}
	if m.broken == name && m.badEdit != nil {
		files = appNamed(name).files(m.badEdit.spec)
	} else if s, ok := m.manifests[name]; ok {
		files = appNamed(name).files(s)
	}
	if names := each(func(m *model, a app) bool { return m.manifests[a.name].layout == gathered })(m); len(names) > 0 {
		files[gatheringDir+"/kustomization.yaml"] = resourceList(names)
	}
	return files
}

// changeFiles calls change, and returns the commands that make an application's files agree with the model
// again. As in a checkout, the files appear in quick succession, but not at once.
func (m *model) changeFiles(name string, change func()) []string {
	before := m.files(name)
	change()
	after := m.files(name)

	var commands, renames []string
	for i, file := range slices.Sorted(maps.Keys(after)) {
		staged := fmt.Sprint(rootDir, "/edit-", i)
		commands = append(commands, writeFile(staged, after[file]))
		renames = append(renames, fmt.Sprintf("mkdir -p %s; mv %s %s", path.Dir(file), staged, file))
	}
	for _, file := range slices.Sorted(maps.Keys(before)) {
		if _, ok := after[file]; !ok {
			renames = append(renames, "rm "+file)
		}
	}
	return append(commands, strings.Join(renames, "; "), "sync -f "+manifestDir)
}

// possibleMoves returns APP:LAYOUT for each other layout of each workload.
func possibleMoves(m *model) (args []string) {
	if !m.roomy() || m.registryAway {
		return nil
	}
	for _, a := range apps() {
		if a.kind == "Pod" || a.kind == "HelmChart" || !m.running(a) {
			continue
		}
		for _, l := range layouts() {
			// The chart with data is chartApp, which has steps of its own.
			if l != m.manifests[a.name].layout && (l != packaged || !a.hasData()) {
				args = append(args, a.name+":"+string(l))
			}
		}
	}
	return args
}

// move gives an application another layout, which must restart nothing.
func move(m *model, arg string) []string {
	name, to, _ := strings.Cut(arg, ":")
	s := m.manifests[name]
	s.layout = layout(to)
	m.last.keepsContainers = true
	return append(m.write(name, s), until("holdfast wait"))
}
