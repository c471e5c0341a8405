package cri

import (
	"context"
	"testing"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// pullRecorder is an image service that records one pull.
type pullRecorder struct {
	runtimeapi.ImageServiceClient
	request     *runtimeapi.PullImageRequest
	hasDeadline bool
}

func (p *pullRecorder) PullImage(ctx context.Context, req *runtimeapi.PullImageRequest, _ ...grpc.CallOption) (*runtimeapi.PullImageResponse, error) {
	p.request = req
	_, p.hasDeadline = ctx.Deadline()
	return &runtimeapi.PullImageResponse{ImageRef: "sha256:1"}, nil
}

func TestPullRequest(t *testing.T) {
	pull := new(pullRecorder)
	r := New(nil, Config{})
	r.images = pull
	if _, err := r.Pull(t.Context(), "app:1", nil, &runtimeapi.PodSandboxConfig{Annotations: map[string]string{"a": "b"}}); err != nil {
		t.Fatal(err)
	}
	if pull.hasDeadline {
		t.Error("the pull has a deadline")
	}
	if got := pull.request.GetImage().GetAnnotations(); got["a"] != "b" {
		t.Errorf("the image has the annotations %v, want the pod's", got)
	}
}
