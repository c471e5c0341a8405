package upload

import (
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/nodestate"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

func TestStatusOfExcludedDirectory(t *testing.T) {
	site := claimdata.HostDirectory("/srv/site")
	site.Omit([]string{"cache"})
	now := time.Now()
	c := &commit{state: &nodestate.State{}}
	c.add(offsite.Part{Name: site.Path, Mode: "live"}, outcome{Part: archive.Part{Name: site.Path, Volume: site, ResticSnapshot: "a", Time: now}})
	for _, want := range []offsite.Part{{Name: "/srv/site/dl", Mode: "live", Time: now}, {Name: "/srv/site/cache", Mode: "exclude"}} {
		if got := c.statusOfExcluded(coverage.Target{Volume: claimdata.HostDirectory(want.Name), Mode: "exclude"}); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}
