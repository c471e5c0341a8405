package kustomize

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// Kustomize's errors quote whole generators, patches and objects, in several notations, and the error of a
// build is published in events and logs. So no text of kustomize's is passed on unless causes lists it.

const detailsRemedy = `"kubectl kustomize DIR" prints the details, which may quote secrets`

var errWithheld = errors.New("kustomize rejects it; " + detailsRemedy)

// word matches a path, a field path or the ID of an object, but no NAME=VALUE.
const word = `[\pL\d_./@+~\[\]-]+`

// causes translates kustomize's errors. The first match counts, and its message may refer to its groups.
var causes = []struct{ pattern, message string }{
	{`security; file '` + word + `' is not in or below`, "$0 the directory of its kustomization"},
	{`illegally repeats the key`, "a generator has the same key twice"},
	{`(literal sources|file sources:|env source files:) \[`, "a generator has an invalid entry"},
	{`cycle detected`, "the kustomizations include each other in a cycle"},
	{`(?:lstat|open) (` + word + `): no such file or directory`, "$1 does not exist"},
	{`unable to find one of .* in directory '(` + word + `)'`, "$1 has no kustomization.yaml"},
	{`Found multiple kustomization files`, "a directory has several kustomization files"},
	{`already registered id: (` + word + `)`, "$1 is defined twice"},
	{`Name:"(` + word + `)", Namespace:"[\w-]*"} (does not exist; cannot merge or replace)`, "the generated object $1 $2"},
	{`Name:"(` + word + `)", Namespace:"[\w-]*"} exists;`, "the generated object $1 exists; its behavior must be merge or replace"},
	{`(?:no resource matches strategic merge patch "|failed to find unique target for patch )(` + word + `)`, "the patch for $1 has no unique target"},
	{`(\w+ operation does not apply): doc is missing (?:path|key): "?(` + word + `)`, "a patch's $1: $2 does not exist"},
	{`Unable to remove nonexistent key`, "a patch removes a field that does not exist"},
	{`unable to parse SM or JSON patch`, "a patch is neither an object with a kind and a name, nor a list of JSON patch operations"},
	{`must specify a target for (JSON )?patch|must specify one of patch and path|patch and path can't be set at the same time`, "$0"},
	{`from '(` + word + `)': missing (kind|metadata\.name|Resource metadata)`, "$1: an object has no $2"},
	{`(nothing selected by|multiple matches for selector|is missing for replacement source) ` + word, "a replacement's field or object: $0"},
	{`unable to find (or create )?field "` + word + `" in replacement target`, "$0"},
	{`expected kind (!= )?'Component' for path '` + word + `'`, "$0"},
	{`(apiVersion for \w+|kind) should be ` + word + `( or Component)?`, "$0"},
	{`a configmap must have a name`, "a generator has no name"},
	{`kustomization\.yaml is empty|external plugins disabled|namespace transformation produces ID conflict`, "$0"},
	{`considering field '(` + word + `)' of object (` + word + `)`, "$2: $1 has the wrong type"},
}

// explain returns the cause of a failed build, without any value of its inputs.
func (f *localFS) explain(err error) error {
	text := strings.ReplaceAll(err.Error(), f.root+"/", "")
	for _, cause := range causes {
		pattern := regexp.MustCompile(cause.pattern)
		if match := pattern.FindStringSubmatchIndex(text); match != nil {
			return fmt.Errorf("%s; %s", pattern.ExpandString(nil, cause.message, text, match), detailsRemedy)
		}
	}
	return errWithheld
}
