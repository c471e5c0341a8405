package apps

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestRecordOutlivesItsFiles(t *testing.T) {
	for name, tc := range map[string]struct {
		absence  time.Duration
		returned string
		want     bool
	}{
		"the same files": {time.Minute, "shop=Deployment/web@v1", true},
		"edited files":   {time.Minute, "shop=Deployment/web@v2", true},
		"renamed files":  {time.Minute, "store=Deployment/web@v1", true},
		"other objects":  {time.Minute, "shop=Deployment/other@v1", false},
		"too late":       {returnWindow, "shop=Deployment/web@v1", false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := running(t, "shop=Deployment/web@v1")
				record := c.apps["shop"].Record
				follow(c, inputOf(t, ""))
				time.Sleep(tc.absence)
				c.removed.expire()
				follow(c, inputOf(t, tc.returned))
				if got := c.sorted()[0].Record == record; got != tc.want {
					t.Errorf("has its old record: got %v, want %v", got, tc.want)
				}
			})
		})
	}
}
