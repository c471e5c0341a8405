package netpolicy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	v1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/internal/linux/netwatch"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
)

// listTimeout bounds the wait for the first lists of pods and namespaces.
const listTimeout = 30 * time.Second

// A session is the state that is needed only while policies exist. The sync loop alone uses it.
type session struct {
	cfg              Config
	pods, namespaces cache.SharedIndexInformer
	// listed is done once both informers have their first lists. It is empty without an API.
	listed      []cache.DoneChecker
	hostChanged <-chan struct{}
	stop        func() // waits for the session's goroutines

	filter    table
	guards    *guardTables
	sandboxes map[string]*sandbox // nil until the runtime has responded
	// bridgeIndex is the interface on which br_netfilter is enabled.
	bridgeIndex int
}

// startSession calls changed whenever the labels of a pod or namespace may have changed.
func startSession(ctx context.Context, cfg Config, changed func()) (*session, error) {
	s := &session{
		cfg: cfg, filter: table{Table: filterTable(cfg.ID)}, guards: newGuardTables(cfg.ID),
		pods:       coreinformers.NewPodInformer(cfg.Client, metav1.NamespaceAll, 0, nil),
		namespaces: coreinformers.NewNamespaceInformer(cfg.Client, 0, nil),
	}
	handler := cache.ResourceEventHandlerFuncs{
		AddFunc: func(any) { changed() },
		UpdateFunc: func(old, obj any) {
			before := old.(metav1.Object)
			after := obj.(metav1.Object)
			if before.GetUID() != after.GetUID() || !maps.Equal(before.GetLabels(), after.GetLabels()) {
				changed()
			}
		},
		DeleteFunc: func(any) { changed() },
	}
	if _, err := s.pods.AddEventHandler(handler); err != nil {
		return nil, err
	}

	if _, err := s.namespaces.AddEventHandler(handler); err != nil {
		return nil, err
	}
	if err := s.pods.SetTransform(trimPod); err != nil {
		return nil, err
	}

	watcher, err := netwatch.Open(false)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	if !cfg.APIFailed() {
		for _, informer := range []cache.SharedIndexInformer{s.pods, s.namespaces} {
			s.listed = append(s.listed, informer.HasSyncedChecker())
			wg.Go(func() { informer.RunWithContext(ctx) })
		}
	}

	wg.Go(func() { watcher.Run(ctx) })
	s.hostChanged = watcher.Changed()
	s.stop = func() {
		cancel()
		wg.Wait()
	}
	return s, nil
}

// trimPod retains only what policies refer to.
func trimPod(obj any) (any, error) {
	pod, ok := obj.(*v1.Pod)
	if !ok {
		return obj, nil
	}
	trimmed := &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID, ResourceVersion: pod.ResourceVersion, Labels: pod.Labels},
		Spec:       v1.PodSpec{Containers: []v1.Container{{Ports: namedPorts(pod)}}},
	}
	if uid, ok := pod.Annotations[v1.MirrorPodAnnotationKey]; ok {
		trimmed.Annotations = map[string]string{v1.MirrorPodAnnotationKey: uid}
	}
	return trimmed, nil
}

// sync applies policies. If the runtime fails, it applies them to the last known sandboxes and
// returns the error.
func (s *session) sync(ctx context.Context, policies []*networkingv1.NetworkPolicy, dns netip.AddrPort) error {
	listCtx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	if !cache.WaitFor(listCtx, "", s.listed...) {
		return fmt.Errorf("list pods and namespaces: %w", listCtx.Err())
	}

	sandboxes, errRuntime := listSandboxes(ctx, s.cfg.Runtime, s.cfg.PortOf, s.sandboxes)
	if errRuntime == nil {
		s.sandboxes = sandboxes
	} else if s.sandboxes == nil {
		return errRuntime
	}

	s.matchObjects()
	servers, err := s.servers(dns)
	if err != nil {
		return err
	}

	namespaces := map[string]labels.Set{}
	for _, obj := range s.namespaces.GetStore().List() {
		namespace := obj.(*v1.Namespace)
		namespaces[namespace.Name] = namespace.Labels
	}

	var desired []ruleset
	for _, subnet := range s.cfg.Subnets {
		w := world{subnet: subnet, policies: policies, pods: podsIn(subnet, s.sandboxes), namespaces: namespaces}
		if subnet.Addr().Is4() {
			w.servers = servers
		}
		desired = append(desired, w.plan())
	}

	filterRepaired, errFilter := s.filter.apply(filter{s.cfg.Bridge, desired})
	guardRepaired, errGuard := s.guards.apply(newGuard(s.cfg.Subnets, s.sandboxes))
	s.cfg.ReportGuard(errGuard) // The policies apply without the guard, so it stops no pod.
	if filterRepaired || guardRepaired {
		s.cfg.Log.Warn("restored the rules of NetworkPolicies after another process changed them")
	}

	// The bridge is configured even after a failed write, so that the previous rules apply to it.
	errBridge := s.filterBridge(ctx)
	return cmp.Or(errFilter, errBridge, errRuntime)
}

// matchObjects finds each sandbox's pod, or its mirror pod, in the API.
func (s *session) matchObjects() {
	for _, sandbox := range s.sandboxes {
		m := sandbox.GetMetadata()
		obj, _, _ := s.pods.GetStore().GetByKey(m.GetNamespace() + "/" + m.GetName()) // a store in memory cannot fail
		pod, ok := obj.(*v1.Pod)
		if !ok {
			continue
		}
		isSamePod := string(pod.UID) == m.GetUid()
		isMirror := pod.Annotations[v1.MirrorPodAnnotationKey] == m.GetUid()
		if isSamePod || isMirror {
			sandbox.object = pod
		}
	}
}

// servers returns the node's API server and, once its socket is known, the DNS server.
func (s *session) servers(dns netip.AddrPort) ([]server, error) {
	_, external, err := podnet.HostAddresses(false)
	if err != nil {
		return nil, err
	}
	servers := []server{apiServer(s.cfg.API, append(external, s.cfg.APIClusterIP)...)}
	if dns.IsValid() {
		servers = append(servers, dnsServer(dns))
	}
	return servers, nil
}

// filterBridge sends the packets between pods through the table. It configures each new bridge
// only once, because the kernel reports the configuration as a change of the host, which causes another sync.
func (s *session) filterBridge(ctx context.Context) error {
	bridge, err := netlink.LinkByName(s.cfg.Bridge)
	if err != nil {
		return fmt.Errorf("bridge %s: %w", s.cfg.Bridge, err)
	}
	if bridge.Attrs().Index == s.bridgeIndex {
		return nil
	}
	if err := podnet.LoadBridgeNetfilter(ctx); err != nil {
		return fmt.Errorf("load br_netfilter: %w", err)
	}

	for _, family := range []iptables.Family{iptables.IPv4, iptables.IPv6} {
		if err := podnet.FilterBridge(s.cfg.Bridge, family); err != nil {
			return err
		}
	}
	s.bridgeIndex = bridge.Attrs().Index
	return nil
}
