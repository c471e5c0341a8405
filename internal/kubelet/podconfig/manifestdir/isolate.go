package manifestdir

import (
	"bytes"
	"maps"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// One error fails a whole run of kustomize. With "resources: [shop, blog]", a typo in shop must not hold back an edit of
// blog. So after a failure, each directory is built alone, and then the whole again without those that have failed.
// Only a gathered directory can be omitted: without its base, an overlay would lose objects.

// A failure is a gathered kustomization that cannot be built. Its file keeps the last valid documents active.
type failure struct {
	name string
	file file
}

// isolate builds the kustomization in dir, which the layers of parents include. The result is one of these:
//
//	err   omitted        meaning
//	nil   none           dir builds
//	nil   directories    dir builds without those gathered directories
//	set   dir            dir fails, and its parent can be built without it
//	set   none           dir fails, and so does its parent, because dir is a base or in a cycle
func (b *build) isolate(parents []layer, dir string) *attempt {
	whole := (&attempt{build: b}).run(dir)
	isCycle := slices.ContainsFunc(parents, func(l layer) bool { return l.dir() == dir })
	if whole.err == nil || isCycle {
		return whole
	}

	self := whole.layerIn(dir)
	chain := append(slices.Clip(parents), self)
	if omitted := b.childrenToOmit(chain); len(omitted) > 0 {
		if rest := (&attempt{build: b, omitted: omitted}).run(dir); rest.err == nil {
			return rest
		}
	}

	if b.owner(chain).path == self.path {
		whole.omitted = map[string]failure{dir: whole.failure(chain)}
	}
	return whole
}

// layerIn returns the layer with which an attempt to build dir has begun. If the attempt could not read that file, or
// the file is a symlink, the layer counts as malformed.
func (a *attempt) layerIn(dir string) layer {
	if len(a.layers) > 0 && a.layers[0].dir() == dir {
		return a.layers[0]
	}
	return layer{path: filepath.Join(dir, kustomizationFile), malformed: true}
}

// childrenToOmit builds each directory of the last layer of chain alone, and returns the gathered directories that
// fail. It returns nil if a directory fails that cannot be omitted.
func (b *build) childrenToOmit(chain []layer) map[string]failure {
	omitted := map[string]failure{}
	isSeparable := true
	// Every directory is built in any case, so that the build knows and watches all of its inputs.
	for _, dir := range chain[len(chain)-1].dirs {
		child := b.isolate(chain, dir)
		maps.Copy(omitted, child.omitted)
		if child.err != nil && len(child.omitted) == 0 {
			isSeparable = false
		}
	}
	if !isSeparable {
		return nil
	}
	return omitted
}

// failure describes the failed attempt to build the last layer of chain.
func (a *attempt) failure(chain []layer) failure {
	self := chain[len(chain)-1]
	name := a.fileName(self)
	f := file{problems: []manifest.Problem{{
		File: name, Reason: manifest.ReasonKustomize,
		Message: "cannot build the kustomization: " + a.err.Error(), Hint: "keeping the last valid version",
	}}}
	f.reachesOut = self.malformed || len(self.dirs) > 0 || bytes.Contains(a.text, []byte("../"))
	for _, l := range chain[:len(chain)-1] {
		f.includedBy = append(f.includedBy, a.fileName(l))
	}

	// Kustomize stops at the first error, but a document may have moved to a later file.
	if len(a.layers) > 0 {
		a.addTextOfManifests(self.dir())
	}
	f.outline = outlineOf(f.problems, a.text)
	return failure{name, f}
}

// addTextOfManifests adds the manifests in dir to a.text. It ignores errors, because an outline is incomplete in any case.
func (a *attempt) addTextOfManifests(dir string) {
	entries, _ := a.scanner.fsys.ReadDir(dir)
	for _, e := range entries {
		if e.Type().IsRegular() && manifest.IsManifest(e.Name()) {
			data, _ := a.scanner.fsys.ReadRegular(filepath.Join(dir, e.Name()))
			a.addText(data)
		}
	}
}
