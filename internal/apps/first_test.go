package apps

import (
	"context"
	"fmt"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
)

func TestFirstDownloadFollowsItsFiles(t *testing.T) {
	const pod = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: %s}, spec: {selector: {matchLabels: {a: b}}, template: {
  metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: %q}]}}}}`
	inputOf := func(images map[string]string) *input {
		var set manifestdir.Set
		for name, image := range images {
			set.Documents = append(set.Documents, apikinds.NewParser().Parse(name+".yaml", fmt.Appendf(nil, pod, name, image)).Documents...)
		}
		return newInput(set, true)
	}

	for name, test := range map[string]struct {
		next      map[string]string
		continues bool
	}{
		"another application is added": {map[string]string{"photos": "photos:1", "web": "web:1"}, true},
		"it is edited":                 {map[string]string{"photos": "photos:2"}, false},
		"it is removed":                {nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			c := &Controller{}
			c.setInput(inputOf(map[string]string{"photos": "photos:1"}))
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			running := &check{cancel: cancel, running: make(chan attempt)}
			c.apps["photos"].forward = running

			c.setInput(inputOf(test.next))
			a := c.apps["photos"]
			if isAwaited, runs := a != nil && a.forward == running, ctx.Err() == nil; isAwaited != test.continues || runs != test.continues {
				t.Errorf("got a check that is awaited: %t, and runs: %t; want %t for both", isAwaited, runs, test.continues)
			}
		})
	}
}
