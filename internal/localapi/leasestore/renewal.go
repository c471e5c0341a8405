package leasestore

import (
	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/client-go/kubernetes/scheme"
)

// isRenewal reports whether two stored Leases differ only in the time of their last renewal.
func isRenewal(old, updated []byte) bool {
	before, after := withoutRenewal(old), withoutRenewal(updated)
	return before != nil && equality.Semantic.DeepEqual(before, after)
}

// withoutRenewal returns nil unless data is a Lease that has been renewed.
func withoutRenewal(data []byte) *coordinationv1.Lease {
	object, _, err := scheme.Codecs.UniversalDeserializer().Decode(data, nil, nil)
	lease, ok := object.(*coordinationv1.Lease)
	if err != nil || !ok || lease.Spec.RenewTime == nil {
		return nil
	}

	lease.Spec.RenewTime = nil
	for i := range lease.ManagedFields {
		lease.ManagedFields[i].Time = nil
	}
	return lease
}
