package criconfig

import (
	"math"
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestNonRootChecksTheRangeOfTheImagesUser(t *testing.T) {
	c := &v1.Container{SecurityContext: &v1.SecurityContext{RunAsNonRoot: new(true)}}
	for uid, want := range map[int64]bool{-1 << 32: false, -1: false, 0: false, 1: true, math.MaxInt32: true, math.MaxInt32 + 1: false, 1 << 32: false} {
		err := CheckNonRoot(&v1.Pod{}, c, ImageUser{UID: &uid})
		if got := err == nil; got != want {
			t.Errorf("user %d: got error %v, want accepted = %t", uid, err, want)
		}
	}
}
