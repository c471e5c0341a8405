package e2e

import (
	"errors"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/test/harness/leaks"
)

// leakNode describes the node for package leaks.
func (n *node) leakNode(in *instance.Instance) leaks.Node {
	l := leaks.Node{Instance: in, Ctr: ctrBin, NetNS: n.netns}
	if i := slices.Index(n.flags, "--container-runtime-endpoint"); i >= 0 {
		l.Endpoint = n.flags[i+1]
	}
	return l
}

// uids returns the kubelet's UIDs for the pods in the API. For a mirror pod that is the UID of its
// static pod.
func (n *node) uids() ([]types.UID, error) {
	n.t.Helper()
	pods, err := n.podsOf(metav1.NamespaceAll, "")
	if err != nil {
		return nil, err
	}
	uids := make([]types.UID, 0, len(pods))
	for i := range pods {
		p := &pods[i]
		if hash := p.Annotations[v1.MirrorPodAnnotationKey]; hash != "" {
			uids = append(uids, types.UID(hash))
			continue
		}
		uids = append(uids, p.UID)
	}
	return uids, nil
}

// left returns the resources of a running node that belong to no pod in its API.
func (n *node) left() ([]string, error) {
	n.t.Helper()
	in, err := instance.Open(n.root)
	if err != nil {
		return nil, err
	}
	uids, err := n.uids()
	if err != nil {
		return nil, err
	}
	ctx, cancel := n.bounded()
	defer cancel()
	return leaks.Left(ctx, n.leakNode(in), uids)
}

// leaksNothing fails the test if a running node retains resources of removed pods. It runs at the
// end of every test.
func (n *node) leaksNothing() {
	n.t.Helper()
	if in, err := instance.Open(n.root); err != nil || leaks.Agent(in) == 0 {
		return // the test stopped the node
	}
	n.settles("removed pods are cleaned up", func() ([]string, error) { return n.left() })
}

// isGone fails the test if the node left anything on the host.
func (n *node) isGone() {
	n.t.Helper()
	for _, in := range n.instances {
		n.settles("nothing is left of the node", func() ([]string, error) {
			ctx, cancel := n.bounded()
			defer cancel()
			return leaks.Gone(ctx, n.leakNode(in))
		})
	}
}

// settles waits until list returns nothing. Unlike eventually, a timeout is not fatal, so that
// cleanup continues.
func (n *node) settles(what string, list func() ([]string, error)) {
	n.t.Helper()
	var left []string
	err := await(func() (err error) {
		if left, err = list(); err == nil && len(left) > 0 {
			err = errors.New("resources remain")
		}
		return err
	})
	if err != nil {
		n.t.Errorf("%s: not within %v: %v\n%s", what, waitTimeout, err, strings.Join(left, "\n"))
	}
}
