package manifestdir

import (
	"bytes"
	"encoding/json"
	"maps"
	"path/filepath"
	"slices"
	"strconv"

	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// Kustomize returns the objects of a kustomization as one list, but a kustomization often only gathers applications:
//
//	kustomization.yaml        resources: [shop, blog]
//	shop/kustomization.yaml   resources: [base]
//	shop/base/...
//	blog/kustomization.yaml   resources: [web.yaml]
//
// Here shop and blog are gathered: each is an application, which is applied and rolled back separately. shop/base is
// only the base of shop, so its objects belong to shop.
//
// This file splits the output of a build accordingly. It finds the chain of layers through which each object has
// passed, such as [top, shop, shop/base], and gives the object to the owner of that chain, here shop. If a gathered
// directory cannot be built, isolate.go builds the others without it.

// An inclusion says what a layer means by including another layer, its child.
type inclusion int

const (
	// gathered: the child is an application of its own.
	gathered inclusion = iota
	// asBase: the child is a part of its parent, but may itself gather applications.
	asBase
	// asWhole: the child is a part of its parent, with all that the child includes.
	asWhole
)

// inclusionOf returns how parent includes child. isTop is set if parent is at the top of its source.
func inclusionOf(parent, child layer, isTop bool) inclusion {
	switch {
	case !slices.Contains(parent.dirs, child.dir()):
		return asWhole // The parent does not list the child; a component has added it.
	case child.dir() == filepath.Join(parent.dir(), "base"):
		return asBase // resources: [base]
	case fspath.Below(child.dir(), parent.dir()):
		return gathered // resources: [shop]

	// In the remaining cases, the child is outside the parent's directory.
	case parent.renames && !isTop:
		// With "namePrefix: test-" and "resources: [../shop, ../blog]", the parent is one of possibly several overlays
		// that each have a copy of shop. The top of a source has no other overlay next to it.
		return asWhole
	case len(parent.dirs) > 1:
		return gathered // resources: [../shop, ../blog]
	default:
		return asBase // resources: [../shop]
	}
}

// owner returns the layer to which an object belongs: the last layer of chain that is gathered, or else the first.
// chain leads from the build's own kustomization to the layer that defines the object.
func (b *build) owner(chain []layer) layer {
	owner := chain[0]
	for i, child := range chain[1:] {
		switch inclusionOf(chain[i], child, i == 0 && b.top) {
		case gathered:
			owner = child
		case asBase:
			continue
		case asWhole:
			return owner
		}
	}
	return owner
}

// separator is between the objects in the output of kustomize.
const separator = "\n---\n"

// split returns the objects of a successful attempt by the kustomization file of their owner. The result always has the
// build's own file, which also gets all objects if their owners cannot be found.
func (a *attempt) split() map[string][]byte {
	unsplit := map[string][]byte{a.name: a.objects}
	if len(a.layers) < 2 || a.layers[0].dir() != a.root {
		return unsplit
	}

	byOwner := map[string][]byte{a.name: nil}
	// A part that ends in a single kustomization has only one chain; see parts.go.
	if len(a.route.lists) == len(a.layers)-1 {
		byOwner[a.fileName(a.owner(a.layers))] = a.objects
		return byOwner
	}

	objects := bytes.SplitAfter(a.objects, []byte(separator))
	chains := a.traceChains()
	if len(chains) != len(objects) {
		return unsplit
	}
	for i, object := range objects {
		name := a.fileName(a.owner(chains[i]))
		byOwner[name] = append(byOwner[name], object...)
	}
	return byOwner
}

// traceChains returns the chain of each object, in the order of the output, or nil if it cannot find them.
//
// It builds a second time, and lets each layer annotate the objects that pass through it. That output is only
// read here, so the annotations cannot affect the objects that are applied.
func (a *attempt) traceChains() [][]layer {
	marked := &attempt{build: a.build, omitted: a.omitted, mark: true}
	if marked.run(a.root).err != nil {
		return nil
	}

	var chains [][]layer
	for object := range bytes.SplitSeq(marked.objects, []byte(separator)) {
		chain := []layer{marked.layers[0]}
		for i := 1; i < len(marked.layers); i++ {
			if bytes.Contains(object, []byte(layerAnnotation(i)+":")) {
				chain = append(chain, marked.layers[i])
			}
		}
		chains = append(chains, chain)
	}
	return chains
}

// layerAnnotation returns the key that marks the objects of a layer, by its index in attempt.layers.
func layerAnnotation(index int) string { return "holdfast.dev/layer-" + strconv.Itoa(index) }

// withAnnotation returns a kustomization that also adds an annotation to its objects.
func withAnnotation(kustomization []byte, key string) ([]byte, error) {
	var parsed map[string]any
	if err := yaml.Unmarshal(kustomization, &parsed); err != nil || parsed == nil {
		return kustomization, err
	}
	annotations := map[string]any{key: "true"}
	if own, ok := parsed["commonAnnotations"].(map[string]any); ok {
		maps.Copy(annotations, own)
	}
	parsed["commonAnnotations"] = annotations
	return json.Marshal(parsed)
}
