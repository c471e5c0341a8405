// Command services measures the time from an EndpointSlice update to the applied
// iptables rule, for several numbers of Services. It runs the Service proxy against
// an in-memory API and the real iptables, in a network namespace of its own.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	v1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/internal/network/serviceproxy"
)

// isolated is set in the environment of the process that has its own namespace.
const isolated = "HOLDFAST_BENCH_ISOLATED"

var network = serviceproxy.Network{
	ID: "bench1", Bridge: "hf-bench1", PodSubnet: netip.MustParsePrefix("10.77.0.0/24"), ServiceRange: netip.MustParsePrefix("10.96.0.0/16"),
}

func main() {
	changes := flag.Int("changes", 100, "endpoint changes to measure for each number of Services")
	flag.Parse()
	if err := run(context.Background(), max(*changes, 1)); err != nil {
		fmt.Fprintln(os.Stderr, "services:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, changes int) error {
	if os.Getenv(isolated) == "" {
		cmd := exec.CommandContext(ctx, "/proc/self/exe", os.Args[1:]...)
		cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), isolated+"=1"), os.Stdout, os.Stderr
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
		return cmd.Run()
	}
	bridge := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: network.Bridge}}
	gateway, err := netlink.ParseAddr("10.77.0.1/24")
	if err := errors.Join(err, netlink.LinkAdd(bridge), netlink.AddrAdd(bridge, gateway), netlink.LinkSetUp(bridge)); err != nil {
		return fmt.Errorf("create the bridge: %w", err)
	}
	var table strings.Builder
	table.WriteString("| Services | first sync | endpoint change, median | 95th percentile |\n|---:|---:|---:|---:|\n")
	for _, services := range []int{10, 100, 300, 1000} {
		first, took, err := measure(ctx, services, changes)
		if err := errors.Join(err, serviceproxy.Remove(ctx, network)); err != nil {
			return err
		}
		slices.Sort(took)
		fmt.Fprintf(&table, "| %d | %d ms | %d ms | %d ms |\n", services, first.Milliseconds(), took[len(took)/2].Milliseconds(), took[len(took)*95/100].Milliseconds())
	}
	fmt.Print(table.String())
	return nil
}

// measure returns the time until all rules exist, and that of each change.
func measure(ctx context.Context, services, changes int) (first time.Duration, took []time.Duration, err error) {
	// The first Service alternates between two pods that no other Service has.
	pods := [2]netip.Addr{podAddress(250), podAddress(251)}
	objects := []runtime.Object{service(0), endpointSlice(0, pods[0], podAddress(0))}
	for i := 1; i < services; i++ {
		objects = append(objects, service(i), endpointSlice(i, podAddress(i%110), podAddress((i+1)%110)))
	}
	client := fake.NewSimpleClientset(objects...)
	factory := informers.NewSharedInformerFactory(client, 0)
	proxy, err := serviceproxy.New(serviceproxy.Config{
		Network: network, NodeName: "node", Client: client.CoreV1(),
		Services: factory.Core().V1().Services(), EndpointSlices: factory.Discovery().V1().EndpointSlices(),
		Report: func([]health.Problem) {}, Log: slog.New(slog.NewTextHandler(os.Stderr, nil)),
	})
	if err != nil {
		return 0, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	done := make(chan error, 1)
	defer func() {
		cancel()
		factory.Shutdown()
		err = errors.Join(err, <-done)
	}()
	start := time.Now()
	factory.Start(ctx.Done())
	go func() { done <- proxy.Run(ctx) }()
	if err := waitForRule(ctx, pods[0]); err != nil {
		return 0, nil, err
	}
	first = time.Since(start)
	for i := range changes {
		time.Sleep(50 * time.Millisecond) // spreads the changes over the proxy's periodic checks
		previous, next := pods[i%2], pods[(i+1)%2]
		start := time.Now()
		if _, err := client.DiscoveryV1().EndpointSlices(metav1.NamespaceDefault).Update(ctx, endpointSlice(0, next, podAddress(0)), metav1.UpdateOptions{}); err != nil {
			return 0, nil, err
		}
		proxy.WaitDrained(ctx, previous)
		took = append(took, time.Since(start))
	}
	return first, took, waitForRule(ctx, pods[changes%2])
}

// waitForRule waits until the kernel translates to the pod.
func waitForRule(ctx context.Context, pod netip.Addr) error {
	for {
		nat, err := iptables.List(ctx, "nat")
		if err != nil || slices.ContainsFunc(nat.Rules, func(r iptables.Rule) bool { return r.Value("--to-destination") == pod.String()+":8080" }) {
			return err
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func podAddress(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 77, 0, byte(i + 2)}) }

func service(i int) *v1.Service {
	ip := fmt.Sprintf("10.96.%d.%d", 1+i/250, 1+i%250)
	return &v1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceDefault, Name: fmt.Sprint("service-", i)},
		Spec:       v1.ServiceSpec{ClusterIP: ip, Ports: []v1.ServicePort{{Protocol: v1.ProtocolTCP, Port: 80}}},
	}
}

func endpointSlice(i int, pods ...netip.Addr) *discoveryv1.EndpointSlice {
	name := fmt.Sprint("service-", i)
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Namespace: metav1.NamespaceDefault, Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: name}},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: new(""), Protocol: new(v1.ProtocolTCP), Port: new(int32(8080))}},
	}
	for _, pod := range pods {
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{Addresses: []string{pod.String()}})
	}
	return slice
}
