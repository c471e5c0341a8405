package manifestdir

import (
	"bytes"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// An attempt is one run of kustomize. Kustomize reads every file through [attempt.Read], so an attempt learns the layers
// of a build, and can show kustomize another text than a kustomization file has.
type attempt struct {
	*build
	omitted map[string]failure // by directory; these kustomizations are read as empty
	mark    bool               // each layer annotates its objects; see traceChains

	layers    []layer    // in the order of reading, so each precedes those that it includes
	resources []resource // in the order of reading
	text      []byte     // of all inputs
	encrypted [][]byte   // the inputs that have SOPS ciphertext
	objects   []byte
	err       error
}

func (a *attempt) run(dir string) *attempt {
	objects, err := a.scanner.kustomize(dir, a)
	a.objects = objects
	if a.err == nil { // kustomize obscures the error of a read
		a.err = err
	}
	return a
}

// Read implements [Inputs].
func (a *attempt) Read(path string) ([]byte, error) {
	if !IsKustomization(path) {
		return a.readFile(path)
	}

	// Kustomize tries each name of a kustomization file, and exactly one must exist.
	dir := filepath.Dir(path)
	if _, isOmitted := a.omitted[dir]; isOmitted {
		if filepath.Base(path) != kustomizationFile {
			return nil, fs.ErrNotExist
		}
		return []byte("resources: []\n"), nil
	}
	if list, text, found := a.route.listIn(dir); found {
		if path != list.path {
			return nil, fs.ErrNotExist
		}
		return a.addLayer(list, text)
	}

	text, err := a.readFile(path)
	if err != nil {
		return nil, err
	}
	return a.addLayer(a.parseLayer(path, text), text)
}

// readFile returns the real content of an input, and records it.
func (a *attempt) readFile(path string) ([]byte, error) {
	forGenerator := slices.ContainsFunc(a.layers, func(l layer) bool { return slices.Contains(l.data, path) })
	data, err := a.read(path, forGenerator)
	if err != nil {
		a.noteReadError(path, err)
		return nil, err
	}

	a.addText(data)
	if bytes.Contains(data, []byte(manifest.CiphertextPrefix)) {
		a.encrypted = append(a.encrypted, data)
	}
	if !IsKustomization(path) && !forGenerator {
		a.addResource(path, data)
	}
	return data, nil
}

func (a *attempt) addText(data []byte) { a.text = append(append(a.text, data...), '\n') }

// addLayer records a layer, and returns its text for kustomize.
func (a *attempt) addLayer(l layer, data []byte) ([]byte, error) {
	a.layers = append(a.layers, l)
	if !a.mark || l.component {
		return data, nil
	}
	return withAnnotation(data, layerAnnotation(len(a.layers)-1))
}
