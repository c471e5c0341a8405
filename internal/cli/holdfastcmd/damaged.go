package holdfastcmd

import (
	"fmt"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
)

// storeDamage returns an error if the agent of r runs without its store. Such a node never becomes
// ready.
func storeDamage(r *control.Report) error {
	i := slices.IndexFunc(r.Problems, func(p health.Problem) bool { return p.Code == health.StoreDamaged })
	if i < 0 {
		return nil
	}
	return fmt.Errorf("%s\nThe agent keeps running as process %d. To recover: %s", r.Problems[i].Message, r.PID, r.Problems[i].Hint)
}
