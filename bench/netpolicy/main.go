// Command netpolicy measures the time from a change of a NetworkPolicy, or of a pod's labels, to the
// applied rules. It runs the enforcer against an in-memory API and runtime and the real nftables, in
// a network namespace of its own.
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

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/holdfast-dev/holdfast/internal/linux/hostfirewall"
	"github.com/holdfast-dev/holdfast/internal/network/netpolicy"
)

// isolated is set in the environment of the process that has its own namespace.
const isolated = "HOLDFAST_BENCH_ISOLATED"

const (
	instanceID = "bench1"
	bridge     = "hf-bench1"
)

func main() {
	changes := flag.Int("changes", 50, "changes of each kind to measure for each size")
	flag.Parse()
	if err := run(context.Background(), max(*changes, 1)); err != nil {
		fmt.Fprintln(os.Stderr, "netpolicy:", err)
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
	if err := netlink.LinkAdd(&netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: bridge}}); err != nil {
		return fmt.Errorf("create the bridge: %w", err)
	}
	var table strings.Builder
	table.WriteString("| policies and pods | policy change, median | 95th percentile | label change, median | 95th percentile |\n|---:|---:|---:|---:|---:|\n")
	for _, size := range []int{10, 100, 250} {
		policies, labels, err := measure(ctx, size, changes)
		if err := errors.Join(err, netpolicy.Remove(instanceID)); err != nil {
			return err
		}
		fmt.Fprintf(&table, "| %d | %s | %s |\n", size, percentiles(policies), percentiles(labels))
	}
	fmt.Print(table.String())
	return nil
}

func percentiles(took []time.Duration) string {
	slices.Sort(took)
	return fmt.Sprintf("%d ms | %d ms", took[len(took)/2].Milliseconds(), took[len(took)*95/100].Milliseconds())
}

// measure returns the duration of each change, on a node with size policies and as many pods.
func measure(ctx context.Context, size, changes int) (policies, labels []time.Duration, err error) {
	client := fake.NewSimpleClientset(&v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: namespace}})
	for i := range size {
		if err := errors.Join(client.Tracker().Add(pod(i, i%tiers)), client.Tracker().Add(policy(i, size, 8080))); err != nil {
			return nil, nil, err
		}
	}
	enforcer, err := netpolicy.New(netpolicy.Config{
		ID: instanceID, Bridge: bridge, Subnets: []netip.Prefix{netip.MustParsePrefix("10.77.0.0/24")},
		API: netip.MustParseAddrPort("10.77.0.1:6443"), APIClusterIP: netip.MustParseAddr("10.96.0.1"),
		PortOf: func(id string) string { return "veth" + id },
		Client: client, APIFailed: func() bool { return false }, Runtime: runtime{size}, Report: func(error) {}, Log: slog.New(slog.NewTextHandler(os.Stderr, nil)),
	})
	if err != nil {
		return nil, nil, err
	}
	enforcer.SetDNS(netip.MustParseAddrPort("10.77.0.1:40053"))
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	done := make(chan error, 1)
	defer func() {
		cancel()
		err = errors.Join(err, <-done)
	}()
	_, err = timeToCommit(ctx, func() error {
		go func() { done <- enforcer.Run(ctx) }()
		return nil
	})
	for i := 1; i <= changes && err == nil; i++ {
		policyTook, errPolicy := timeToCommit(ctx, func() error {
			_, err := client.NetworkingV1().NetworkPolicies(namespace).Update(ctx, policy(0, size, int32(8080+i)), metav1.UpdateOptions{})
			return err
		})
		labelTook, errLabel := timeToCommit(ctx, func() error {
			_, err := client.CoreV1().Pods(namespace).Update(ctx, pod(0, i%tiers), metav1.UpdateOptions{})
			return err
		})
		policies, labels, err = append(policies, policyTook), append(labels, labelTook), errors.Join(errPolicy, errLabel)
	}
	return policies, labels, err
}

// timeToCommit returns the time from the start of change to the activation of other rules.
func timeToCommit(ctx context.Context, change func() error) (time.Duration, error) {
	time.Sleep(150 * time.Millisecond) // lets the enforcer finish the previous change
	before, start := activeRevision(), time.Now()
	if err := change(); err != nil {
		return 0, err
	}
	for activeRevision() == before && ctx.Err() == nil {
		time.Sleep(500 * time.Microsecond)
	}
	return time.Since(start), ctx.Err()
}

// activeRevision returns the comment that identifies the active rules, or "" if there are none.
func activeRevision() string {
	var conn nftables.Conn
	table := &nftables.Table{Family: nftables.TableFamilyINet, Name: hostfirewall.TablePrefix + instanceID}
	rules, _ := conn.GetRules(table, &nftables.Chain{Name: "forward"}) // the table may not exist yet
	if len(rules) == 0 {
		return ""
	}
	return string(rules[0].UserData)
}
