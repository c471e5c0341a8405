package nodeaccess

import (
	"context"
	"fmt"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// BackupUsage is HostUsage with the data in images. That needs the agent's report, which only a backup waits for.
func (a Access) BackupUsage(ctx context.Context, inStore coverage.HostUsage) (coverage.HostUsage, error) {
	usage, err := a.HostUsage(ctx, inStore)
	usage.InImages = a.imageGaps(ctx)
	return usage, err
}

// imageGaps returns a gap for each VOLUME of an image in which a running container has data.
func (a Access) imageGaps(ctx context.Context) (gaps []coverage.Gap) {
	ctx, cancel := context.WithTimeout(ctx, AgentTimeout)
	defer cancel()
	report, err := control.NewClient(a.Node.ControlSocket()).Report(ctx)
	if err != nil {
		return nil // Only the agent measures those directories.
	}
	for _, p := range slices.Concat(report.Problems, report.Silenced) {
		if p.Code == health.DataInImageVolume {
			gaps = append(gaps, coverage.Gap{
				Path: fmt.Sprintf("%s of %s", p.Field, p.Object), Kind: coverage.Image,
				Reason: "the files are in a VOLUME of its image, where no volume is mounted", Hint: p.Hint,
			})
		}
	}
	return gaps
}
