package apps

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func TestChangesSwapPortsTogetherOrNotAtAll(t *testing.T) {
	// The Service with the name "1" holds port 1, and so on.
	held := func(number int32) hostport.Request {
		return hostport.Request{Port: hostport.Port{Number: number}, Owner: health.Object{Kind: "Service", Name: string('0' + number)}}
	}
	move := func(from int32, to ...int32) portWait {
		w := portWait{released: []hostport.Request{held(from)}}
		for _, number := range to {
			w.conflicts = append(w.conflicts, hostport.Conflict{Request: hostport.Request{Port: held(number).Port}, Holder: held(number).Owner})
		}
		return w
	}

	for name, tc := range map[string]struct {
		others []portWait
		want   bool
	}{
		"the holder stays":             {},
		"a swap":                       {[]portWait{move(2, 1)}, true},
		"a cycle of three":             {[]portWait{move(2, 3), move(3, 1)}, true},
		"a chain that ends in a stay":  {[]portWait{move(2, 3), move(3, 4)}, false},
		"the holder needs another too": {[]portWait{move(2, 1, 4)}, false},
	} {
		own := move(1, 2)
		if got := own.conflicts[0].EndsWith(releasedInReturn(own.released, tc.others)); got != tc.want {
			t.Errorf("%s: the change goes ahead: %v, want %v", name, got, tc.want)
		}
	}
}
