package manifest

import (
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// Warning returns a warning located at a field of the document.
func (d Document) Warning(code health.Code, fieldPath, message string, hint shellword.Remedy) health.Problem {
	p := d.Problem("", fieldPath, message, hint)
	p.Code = code
	p.Severity = health.Warning
	return p
}
