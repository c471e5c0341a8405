package e2e

import (
	"fmt"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// problemText returns problems with their remedies.
func problemText(problems []health.Problem) string {
	var b strings.Builder
	for _, p := range problems {
		fmt.Fprintf(&b, "%s; %s\n", p, p.Hint)
	}
	return b.String()
}
