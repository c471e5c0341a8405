package nodeview

import (
	"fmt"
	"io"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func printDownloads(w io.Writer, downloads control.Downloads, format cli.Format) error {
	grid := cli.NewGrid(w, "download", "application", "received", "total", "rate")
	for _, d := range downloads {
		received, total, rate := "", "", "waiting for the registry"
		if d.TotalBytes > 0 {
			received, total, rate = units.Size(d.Bytes), units.Size(d.TotalBytes), units.Size(d.BytesPerSecond)+"/s"
		}
		grid.Row(imageList([]string{d.Image}, format), strings.Join(d.Applications, " "), received, total, rate)
	}
	return grid.Flush()
}

// DownloadLine describes the progress of a download in one line.
func DownloadLine(d control.Download) string {
	if d.TotalBytes == 0 {
		return fmt.Sprintf("Downloading %s: waiting for the registry", cli.Visible(d.Image))
	}
	return fmt.Sprintf("Downloading %s: %s of %s at %s/s", cli.Visible(d.Image), units.Size(d.Bytes), units.Size(d.TotalBytes), units.Size(d.BytesPerSecond))
}
