package leasestore

import (
	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/client-go/kubernetes/scheme"
)

// isRenewal reports whether two stored Leases differ only in the time of their last renewal, and in the record of
// who has written them.
func isRenewal(old, updated []byte) bool {
	before, after := decode(old), decode(updated)
	if before == nil || after == nil || after.Spec.RenewTime == nil || after.Spec.RenewTime.Equal(before.Spec.RenewTime) {
		return false
	}

	before.Spec.RenewTime = after.Spec.RenewTime
	before.ManagedFields = after.ManagedFields
	return equality.Semantic.DeepEqual(before, after)
}

// decode returns nil unless data is a Lease.
func decode(data []byte) *coordinationv1.Lease {
	object, _, err := scheme.Codecs.UniversalDeserializer().Decode(data, nil, nil)
	if err != nil {
		return nil
	}
	lease, _ := object.(*coordinationv1.Lease)
	return lease
}
