package manifest

import "github.com/holdfast-dev/holdfast/internal/lib/health"

// Warning returns a warning located at a field of the document.
func (d Document) Warning(code health.Code, fieldPath, message, hint string) health.Problem {
	line := d.Line
	if d.root != nil {
		line, _ = d.root.locate(fieldPath)
	}
	return health.Problem{
		Code: code, Severity: health.Warning, File: d.File, Line: line,
		Object: health.Object{Kind: d.Key.Kind, Namespace: d.Key.Namespace, Name: d.Key.Name},
		Field:  fieldPath, Message: message, Hint: hint,
	}
}
