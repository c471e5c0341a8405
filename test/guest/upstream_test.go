//go:build guest

package guest_test

import "testing"

// The scripts of containers. A container holds memory in a dd that cannot write its block.
const (
	idle = ":"
	// The first run leaves a file in memory, which then counts for the pod but for none of its containers.
	leaveFile = "[ -e /ram/file ] || { dd if=/dev/zero of=/ram/file bs=1M count=24; exit 1; }"
	hold8Mi   = "{ dd if=/dev/zero bs=8M count=1 | sleep 99999 & }"
	hold40Mi  = "{ dd if=/dev/zero bs=40M count=1 | sleep 99999 & }"
	hold300Mi = "{ dd if=/dev/zero bs=300M count=1 | sleep 99999 & }"
)

// oversized has a memory limit below hold40Mi. Its request earns it enough swap under LimitedSwap.
const oversized = `{restartPolicy: Never, containers: [{name: app, resources: {requests: {memory: 24Mi}, limits: {memory: 32Mi}}}]}`

// A step is an action on both nodes. Each want has patterns for the ends of facts that both nodes must then have,
// so that two kubelets which have not acted yet do not pass.
type step struct {
	name        string
	do          func(n *clusterNode)
	wantStatus  []string
	wantCgroups []string
	wantStats   []string // if there are none, the step compares no stats
}

var steps = []step{
	{
		name: "a pod with only a memory request",
		do: func(n *clusterNode) {
			n.create("requester", idle, `{containers: [{name: app, resources: {requests: {memory: 16Mi}}}]}`)
		},
		wantStatus: []string{`node.conditions\[Ready].status: True`, `requester.conditions\[Ready].status: True`},
		wantCgroups: []string{
			`kubepods-burstable.slice/cpu.weight: 1`, `podrequester.slice/cri-containerd-app.scope/memory.swap.max: 0`,
			`runtime.slice/memory.min: 734003200`, `system.slice/memory.min: 314572800`,
		},
	},
	{
		name: "each QoS class",
		do: func(n *clusterNode) {
			n.create("guaranteed", leaveFile, `{volumes: [{name: ram, emptyDir: {medium: Memory}}], containers: [
				{name: app, resources: {limits: {cpu: 300m, memory: 48Mi, hugepages-2Mi: 2Mi}}, volumeMounts: [{name: ram, mountPath: /ram}]}]}`)
			n.create("podlevel", hold8Mi, `{resources: {requests: {cpu: 200m, memory: 32Mi}, limits: {cpu: 800m, memory: 64Mi}}, containers: [
				{name: app, resources: {requests: {cpu: 100m, memory: 16Mi}, limits: {cpu: 500m, memory: 32Mi}}}, {name: free}]}`)
			n.create("besteffort", hold300Mi, `{containers: [{name: app}]}`)
		},
		wantStatus: []string{
			`guaranteed.containerStatuses\[app].restartCount: 1`, `guaranteed.conditions\[Ready].status: True`,
			`podlevel.conditions\[Ready].status: True`, `besteffort.conditions\[Ready].status: True`,
		},
		wantCgroups: []string{
			`podguaranteed.slice/memory.max: 50331648`, `podguaranteed.slice/hugetlb.2MB.rsvd.max: 2097152`, `podpodlevel.slice/cpu.max: 80000 100000`,
		},
		wantStats: measured,
	},
	{
		name:       "NoSwap",
		do:         func(n *clusterNode) { n.create("killed", hold40Mi, oversized) },
		wantStatus: []string{`killed.phase: Failed`, `killed.containerStatuses\[app].state.terminated.exitCode: 137`},
	},
	{
		name: "resize up",
		do: func(n *clusterNode) {
			n.resize("guaranteed", guaranteedSize("400m", "80Mi"))
			n.resize("podlevel", `{resources: {requests: {cpu: 300m}, limits: {cpu: 900m, memory: 96Mi}}}`)
		},
		wantStatus:  []string{`guaranteed.containerStatuses\[app].resources.limits.memory: 80Mi`, `podlevel.resources.limits.memory: 96Mi`},
		wantCgroups: []string{`podguaranteed.slice/memory.max: 83886080`, `podpodlevel.slice/cri-containerd-free.scope/memory.max: 100663296`},
	},
	{
		name: "resize down",
		do: func(n *clusterNode) {
			n.resize("guaranteed", guaranteedSize("200m", "40Mi"))
			n.resize("podlevel", `{resources: {requests: {cpu: 150m}, limits: {cpu: 600m, memory: 48Mi}}}`)
		},
		wantStatus:  []string{`guaranteed.containerStatuses\[app].resources.limits.memory: 40Mi`, `podlevel.resources.limits.memory: 48Mi`},
		wantCgroups: []string{`podguaranteed.slice/memory.max: 41943040`, `podpodlevel.slice/cri-containerd-free.scope/memory.max: 50331648`},
	},
	{
		name:        "resize below the usage of the pod",
		do:          func(n *clusterNode) { n.resize("guaranteed", guaranteedSize("200m", "20Mi")) },
		wantStatus:  resizeWaits,
		wantCgroups: []string{`podguaranteed.slice/memory.max: 41943040`},
	},
	{
		name: "restart the kubelet",
		do: func(n *clusterNode) {
			// A reload resets each setting that a kubelet has written only to the cgroup's file.
			n.sh("systemctl daemon-reload; systemctl restart kubelet")
			n.awaitSyncs(4)
		},
		wantStatus:  resizeWaits,
		wantCgroups: []string{`podguaranteed.slice/memory.max: 41943040`},
		wantStats:   measured,
	},
	{
		name: "the usage drops",
		do:   func(n *clusterNode) { n.sh("truncate --size=0 /var/lib/kubelet/pods/*/volumes/*/ram/file") },
		wantStatus: []string{
			`guaranteed.containerStatuses\[app].resources.limits.memory: 20Mi`, `guaranteed.containerStatuses\[app].restartCount: 1`,
		},
		wantCgroups: []string{`podguaranteed.slice/memory.max: 20971520`},
	},
	{
		name: "memory pressure",
		// The eviction of the BestEffort pod releases twice this amount, so no other pod must follow.
		do: func(n *clusterNode) { n.leaveMemory(evictionThreshold - 150<<20) },
		wantStatus: []string{
			`node.conditions\[MemoryPressure].status: True`, `besteffort.reason: Evicted`, `besteffort.phase: Failed`,
			`requester.phase: Running`, `guaranteed.phase: Running`, `podlevel.phase: Running`,
		},
	},
	{
		name: "admission under pressure",
		do:   func(n *clusterNode) { n.create("rejected", idle, `{containers: [{name: app}]}`) },
		wantStatus: []string{
			`rejected.reason: Evicted`, `requester.phase: Running`, `guaranteed.phase: Running`, `podlevel.phase: Running`,
		},
	},
	{
		name: "delete pods",
		do: func(n *clusterNode) {
			n.sh("umount /mnt")
			n.deletePodsExcept("requester")
		},
		wantStatus:  []string{`pods: 1`},
		wantCgroups: []string{`kubepods-burstable.slice/cpu.weight: 1`},
	},
	{
		name: "LimitedSwap",
		do: func(n *clusterNode) {
			n.sh("sed -i s/NoSwap/LimitedSwap/ /etc/kubernetes/config.yaml; systemctl restart kubelet")
			n.create("swapper", hold40Mi, oversized)
		},
		wantStatus:  []string{`swapper.conditions\[Ready].status: True`, `node.conditions\[MemoryPressure].status: False`},
		wantCgroups: []string{`podswapper.slice/cri-containerd-app.scope/memory.swap.max: \d{8}`, `podrequester.slice/memory.swap.max: max`},
		wantStats:   []string{`pods\[swapper].containers\[app].swap.swapUsageBytes: \d{7,8}`},
	},
}

var (
	// measured has the stats that take longest to appear.
	measured = []string{
		`pods\[besteffort].containers\[app].memory.workingSetBytes: 3\d{8}`,
		`container_memory_working_set_bytes{id="/kubepods.slice/kubepods-besteffort.slice"}: 3\d{8}`,
		`pods\[guaranteed].containers\[app].cpu.usageNanoCores: \d+`,
		`pods\[guaranteed].volume\[ram].usedBytes: 25165824`,
	}
	resizeWaits = []string{
		`guaranteed.conditions\[PodResizeInProgress].message: .*pod memory limit \(20971520\) below current usage.*`,
		`guaranteed.containerStatuses\[app].restartCount: 1`,
	}
)

func guaranteedSize(cpu, memory string) string {
	amounts := "{cpu: " + cpu + ", memory: " + memory + "}"
	return "{containers: [{name: app, resources: {requests: " + amounts + ", limits: " + amounts + "}}]}"
}

// TestCgroupV2MatchesUpstream takes Holdfast's kubelet and upstream's through the same steps, on two machines with
// cgroup v2, the systemd driver and swap. After each step, their statuses, cgroups and stats must agree.
func TestCgroupV2MatchesUpstream(t *testing.T) {
	nodes := startNodePair(t)
	for _, s := range steps {
		t.Log(s.name)
		for _, n := range nodes {
			s.do(n)
		}

		nodes.compare((*clusterNode).statuses, s.wantStatus)
		nodes.compare((*clusterNode).cgroups, s.wantCgroups)
		if len(s.wantStats) > 0 {
			nodes.compare((*clusterNode).stats, s.wantStats)
		}
	}
}
