// Package loadbalancer reads what a Service asks of its load balancer.
package loadbalancer

import (
	"cmp"
	"strings"

	v1 "k8s.io/api/core/v1"
)

// MetalLB's annotations for the addresses of a Service, separated by commas.
const (
	addressesAnnotation       = "metallb.io/loadBalancerIPs"
	legacyAddressesAnnotation = "metallb.universe.tf/loadBalancerIPs"
)

// ProxyNameLabel marks a Service that another proxy handles, whatever the label's value is.
const ProxyNameLabel = "service.kubernetes.io/service-proxy-name"

// IsDefault reports whether a Service is a LoadBalancer without a class. A LoadBalancer with a
// class belongs to the controller of that class.
func IsDefault(service *v1.Service) bool {
	return service.Spec.Type == v1.ServiceTypeLoadBalancer && service.Spec.LoadBalancerClass == nil
}

// RequestedAddresses returns the addresses that a LoadBalancer requests, as written, or "".
func RequestedAddresses(service *v1.Service) string {
	return strings.TrimSpace(cmp.Or(service.Annotations[addressesAnnotation], service.Annotations[legacyAddressesAnnotation], service.Spec.LoadBalancerIP))
}
