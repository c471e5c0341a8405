package cri_test

import (
	"errors"
	"testing"
	"testing/synctest"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri"
	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crifake"
)

func TestDeclinedEventStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fake := crifake.Start(t)
		fake.ImitateCRIO()
		err := cri.New(fake.Conn(), cri.Config{}).Events(t.Context(), func(*runtimeapi.ContainerEventResponse) {})
		if !errors.Is(err, cri.ErrNoEvents) {
			t.Errorf("got %v, want %v", err, cri.ErrNoEvents)
		}
	})
}
