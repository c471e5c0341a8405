package dashboard

import (
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/test/fakes/clustersim"
)

func TestBackups(t *testing.T) {
	api := clustersim.Generate(1, 1)
	hoursAgo := time.Now().Add(-9 * time.Hour)
	setReport(api, control.Report{Backups: &control.Backups{
		Repository: "s3:https://far/<edge>",
		Last:       hoursAgo,
		Volumes:    []control.VolumeBackup{{Name: "shop/db", Mode: "consistent", Last: hoursAgo}, {Name: "shop/new", Mode: "live"}},
	}})
	start(t, api).shows(t, "storage", "s3:https://far/<edge>", "The node 9h ago last checked never", "shop/db 9h ago consistent", "shop/new never live")
}
