package manifest

import (
	"reflect"

	kjson "sigs.k8s.io/json"
)

// Decode decodes a custom resource into a pointer to a struct, as strictly as a built-in object.
func (d Document) Decode(into any) []Problem {
	root := d.root
	var problems []Problem
	if root == nil { // the document was restored or generated
		root, problems = jsonTree(d.Written)
	}
	if len(problems) == 0 {
		strict := decoder{key: d.Key}
		strict.check(root, reflect.TypeOf(into).Elem())
		strict.sort()
		problems = strict.problems
	}
	if len(problems) == 0 {
		if err := kjson.UnmarshalCaseSensitivePreserveInts(d.Written, into); err != nil {
			return []Problem{d.Problem(ReasonWrongType, "", err.Error(), "")}
		}
	}
	for i := range problems {
		problems[i].File = d.File
		// Positions within Written do not correspond to the file.
		if d.root == nil {
			problems[i].Line = d.Line
			problems[i].Column = 0
			problems[i].Origin = d.origin(problems[i].Field)
		}
	}
	return problems
}
