package localapi

import (
	"errors"
	"fmt"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/registry/generic/registry"
	"k8s.io/kubernetes/pkg/controller/util/consistency"
)

func TestIsRoutine(t *testing.T) {
	pods := schema.GroupResource{Resource: "pods"}
	for _, tc := range []struct {
		err  error
		msg  string
		want bool
	}{
		{apierrors.NewConflict(pods, "p", errors.New(registry.OptimisticLockErrorMsg)), "Unhandled Error", true},
		{&consistency.ConsistencyError{ReadRV: "1", WroteRV: "2", GroupResource: pods}, "Unhandled Error", true},
		{fmt.Errorf("failed to list: %w", apierrors.NewNotFound(pods, "")), "Failed to watch", true},
		{apierrors.NewForbidden(pods, "", errors.New("no role")), "Failed to watch", false},
		{apierrors.NewNotFound(pods, "p"), "Unhandled Error", false},
		{nil, "Unable to sync caches", false},
	} {
		if got := isRoutine(tc.err, tc.msg); got != tc.want {
			t.Errorf("isRoutine(%v, %q) = %t, want %t", tc.err, tc.msg, got, tc.want)
		}
	}
}
