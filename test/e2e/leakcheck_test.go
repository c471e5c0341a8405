package e2e

import (
	"context"
	"errors"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/test/harness/leaks"
)

// leakNode returns the node as package leaks wants it.
func (n *node) leakNode(in *instance.Instance) leaks.Node {
	l := leaks.Node{Instance: in, Ctr: ctrBin, NetNS: n.netns}
	if i := slices.Index(n.flags, "--container-runtime-endpoint"); i >= 0 {
		l.Endpoint = n.flags[i+1]
	}
	return l
}

// uids returns the UIDs by which the node knows the pods of the API: a mirror
// stands for the static pod that it names.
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

// left returns what a running node has for no pod of its API.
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
	ctx, cancel := context.WithTimeout(context.WithoutCancel(n.t.Context()), patience)
	defer cancel()
	return leaks.Left(ctx, n.leakNode(in), uids)
}

// leaksNothing fails the test if a running node keeps having things of pods that
// are gone. Every test of a node ends with it.
func (n *node) leaksNothing() {
	n.t.Helper()
	if in, err := instance.Open(n.root); err != nil || leaks.Agent(in) == 0 {
		return // the test took the node down
	}
	n.settles("nothing is left of pods that are gone", func() ([]string, error) { return n.left() })
}

// isGone fails the test if anything of a node is left on the machine.
func (n *node) isGone() {
	n.t.Helper()
	for _, in := range n.instances {
		n.settles("nothing is left of the node", func() ([]string, error) {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(n.t.Context()), patience)
			defer cancel()
			return leaks.Gone(ctx, n.leakNode(in))
		})
	}
}

// settles waits until list returns nothing. Unlike eventually, it lets the test
// go on, which has to clean up.
func (n *node) settles(what string, list func() ([]string, error)) {
	n.t.Helper()
	var left []string
	err := await(func() (err error) {
		if left, err = list(); err == nil && len(left) > 0 {
			err = errors.New("there is more")
		}
		return err
	})
	if err != nil {
		n.t.Errorf("%s: not within %v: %v\n%s", what, patience, err, strings.Join(left, "\n"))
	}
}
