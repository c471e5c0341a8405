package main

import (
	"context"
	"fmt"
	"strconv"

	"google.golang.org/grpc"
	v1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

const (
	namespace = metav1.NamespaceDefault
	// tiers is the number of groups into which a label divides the pods.
	tiers = 5
)

func pod(i, tier int) *v1.Pod {
	name := strconv.Itoa(i)
	return &v1.Pod{ObjectMeta: metav1.ObjectMeta{
		Namespace: namespace, Name: name, UID: types.UID(name), Labels: map[string]string{"app": name, "tier": strconv.Itoa(tier)},
	}}
}

// policy isolates pod i in both directions. Its peers, a tier and the next pod, differ from those of
// every other policy, so that rules share few sets.
func policy(i, pods int, port int32) *networkingv1.NetworkPolicy {
	selector := func(key string, value int) *metav1.LabelSelector {
		return &metav1.LabelSelector{MatchLabels: map[string]string{key: strconv.Itoa(value)}}
	}
	peers := []networkingv1.NetworkPolicyPeer{{PodSelector: selector("tier", i%tiers)}, {PodSelector: selector("app", (i+1)%pods)}}
	ports := []networkingv1.NetworkPolicyPort{{Port: new(intstr.FromInt32(port))}}
	dns := networkingv1.NetworkPolicyEgressRule{
		To:    []networkingv1.NetworkPolicyPeer{{NamespaceSelector: &metav1.LabelSelector{MatchLabels: map[string]string{v1.LabelMetadataName: metav1.NamespaceSystem}}}},
		Ports: []networkingv1.NetworkPolicyPort{{Protocol: new(v1.ProtocolUDP), Port: new(intstr.FromInt32(53))}, {Port: new(intstr.FromInt32(53))}},
	}
	return &networkingv1.NetworkPolicy{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: fmt.Sprint("policy-", i)},
		Spec: networkingv1.NetworkPolicySpec{
			PodSelector: *selector("app", i),
			PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress, networkingv1.PolicyTypeEgress},
			Ingress:     []networkingv1.NetworkPolicyIngressRule{{From: peers, Ports: ports}},
			Egress:      []networkingv1.NetworkPolicyEgressRule{{To: peers, Ports: ports}, dns},
		},
	}
}

// A runtime has a sandbox for each pod.
type runtime struct{ pods int }

func (r runtime) ListPodSandbox(context.Context, *runtimeapi.ListPodSandboxRequest, ...grpc.CallOption) (*runtimeapi.ListPodSandboxResponse, error) {
	list := &runtimeapi.ListPodSandboxResponse{}
	for i := range r.pods {
		name := strconv.Itoa(i)
		list.Items = append(list.Items, &runtimeapi.PodSandbox{Id: name, Metadata: &runtimeapi.PodSandboxMetadata{Namespace: namespace, Name: name, Uid: name}})
	}
	return list, nil
}

func (runtime) PodSandboxStatus(_ context.Context, request *runtimeapi.PodSandboxStatusRequest, _ ...grpc.CallOption) (*runtimeapi.PodSandboxStatusResponse, error) {
	i, err := strconv.Atoi(request.GetPodSandboxId())
	network := &runtimeapi.PodSandboxNetworkStatus{Ip: fmt.Sprint("10.77.0.", i+2)}
	return &runtimeapi.PodSandboxStatusResponse{Status: &runtimeapi.PodSandboxStatus{Network: network}}, err
}
