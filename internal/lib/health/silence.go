package health

// SilenceAnnotation lists the codes, separated by commas, that are silenced for its object.
const SilenceAnnotation = "holdfast.dev/silence"

// A Silence selects problems that the owner does not want to be told of. Its JSON names are keys of a
// node's configuration.
type Silence struct {
	Code Code `json:"code"`
	// Object is empty for all objects, and has only a kind for all objects of that kind.
	Object Object `json:"object,omitzero"`
	// Field is empty for all fields.
	Field string `json:"field,omitempty"`
}

// Matches reports whether the silence selects a problem.
func (s Silence) Matches(p Problem) bool {
	if s.Code != p.Code {
		return false
	}
	if s.Field != "" && s.Field != p.Field {
		return false
	}
	return s.Object == Object{} || s.Object == Object{Kind: p.Object.Kind} || s.Object == p.Object
}
