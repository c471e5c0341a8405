package dashboard

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// A storage is the data of the storage page.
type storage struct {
	Volumes table[volumeRow]
	Chains  table[chain]
	// Folded hides the chains, because each leads to a pod, and none has a problem.
	Folded    bool
	ShowNodes bool
	Backups   *control.Backups // nil unless the node schedules backups
	// BackupState counts BackupProblems. It is zero if there are none.
	BackupState    state
	BackupProblems []health.Problem
}

// A chain leads from a disk to the pods that use it. It passes through a PersistentVolume and a claim.
// Any of the four may be missing.
type chain struct {
	Disk   *disk
	Volume *v1.PersistentVolume
	Claim  *v1.PersistentVolumeClaim
	Pods   []chainPod
}

type chainPod struct {
	*v1.Pod
	State state
}

// A disk is a device or directory on a node.
type disk struct {
	Path, Node string
	Bytes      int64
	State      state
	Reason     string
	Progress   *bar
	LastWipe   *lifecycle.Proof
}

func (c *cluster) storage(ctx context.Context, p *page) any {
	nodes, _ := c.nodes.List() // The page is complete without nodes, so an error is not shown.
	s := storage{ShowNodes: len(nodes) != 1, Backups: p.status.Backups, BackupProblems: backupProblems(&p.status.Report)}
	if len(s.BackupProblems) > 0 {
		s.BackupState = countProblems(s.BackupProblems)
	}
	node := p.Param("node")
	s.Volumes = paginate(p, "page", c.volumeRows(ctx, p, nodes, node), pageSize/2)

	var events []v1.Event
	volumes := c.listVolumes(p)
	if !p.HasNodeReport() && slices.ContainsFunc(volumes, needsExplanation) {
		events = c.events(ctx, p, "PersistentVolume", metav1.NamespaceDefault, "")
	}

	chains := joinChains(p.status.Disks, events, volumes, list(p, "claims", c.claims), list(p, "pods", c.pods))
	chains = slices.DeleteFunc(chains, func(c chain) bool { return node != "" && s.ShowNodes && !c.isOn(node) })
	sortDescending(chains, chain.severity)
	s.Chains = paginate(p, "chains", chains, pageSize/2)
	isNotable := func(c chain) bool { return len(c.Pods) == 0 || c.severity() > neutral.severity() }
	s.Folded = len(chains) > 0 && !slices.ContainsFunc(chains, isNotable) && p.Param("chains") == ""
	return s
}

// volumeRows returns the volumes of a node, or of all nodes if node is "". The most urgent volume is
// first. Ephemeral volumes are included only if the result is about a single node.
func (c *cluster) volumeRows(ctx context.Context, p *page, nodes []*v1.Node, node string) []volumeRow {
	rows := claimRows(listMetrics[v1alpha1.VolumeMetrics](ctx, c, p, c.namespace, v1alpha1.Volumes, nil))
	rows = slices.DeleteFunc(rows, func(r volumeRow) bool { return node != "" && r.Node != node })
	if i := slices.IndexFunc(nodes, func(n *v1.Node) bool { return n.Name == node || len(nodes) == 1 }); i >= 0 {
		rows = withKubeletVolumes(rows, c.kubeletVolumes(ctx, p, nodes[i].Name))
	}
	sortByUrgency(rows)
	return rows
}

// joinChains connects disks, volumes, claims and pods. A standalone node's provisioner reports
// entries, which are its disks and directory volumes. In a cluster there are no entries, and a disk is
// known by its PersistentVolume and that volume's events.
func joinChains(entries []lifecycle.Status, events []v1.Event, volumes []*v1.PersistentVolume, claims []*v1.PersistentVolumeClaim, pods []*v1.Pod) []chain {
	unjoined := make(map[cache.ObjectName]*v1.PersistentVolumeClaim, len(claims))
	for _, claim := range claims {
		unjoined[cache.MetaObjectToName(claim)] = claim
	}
	var chains []chain
	byVolume := make(map[string]int, len(volumes))
	for _, pv := range volumes {
		c := chain{Disk: diskOfVolume(pv, events), Volume: pv}
		if ref := pv.Spec.ClaimRef; ref != nil {
			name := cache.NewObjectName(ref.Namespace, ref.Name)
			// A later claim with the same name does not belong to a released volume.
			if claim := unjoined[name]; claim != nil && (ref.UID == "" || ref.UID == claim.UID) {
				c.Claim = claim
				delete(unjoined, name)
			}
		}
		byVolume[pv.Name] = len(chains)
		chains = append(chains, c)
	}

	for _, e := range entries {
		if i, ok := byVolume[e.PV]; ok {
			chains[i].Disk = diskOfEntry(e)
			continue
		}
		// A directory volume that is not provisioned yet, or cannot be, is known by its claim.
		// After an error the name is empty, and matches no claim.
		name, _ := cache.ParseObjectName(e.Claim)
		chains = append(chains, chain{Disk: diskOfEntry(e), Claim: unjoined[name]})
		delete(unjoined, name)
	}

	for _, claim := range claims {
		if unjoined[cache.MetaObjectToName(claim)] != nil {
			chains = append(chains, chain{Claim: claim})
		}
	}

	users := podsByClaim(pods)
	for i, c := range chains {
		if c.Claim != nil {
			chains[i].Pods = users[cache.MetaObjectToName(c.Claim)]
		}
	}
	return chains
}

func podsByClaim(pods []*v1.Pod) map[cache.ObjectName][]chainPod {
	users := map[cache.ObjectName][]chainPod{}
	for _, pod := range pods {
		for _, claim := range workloads.ClaimsOf(pod) {
			name := cache.NewObjectName(claim.Namespace, claim.Name)
			users[name] = append(users[name], chainPod{pod, podState(pod)})
		}
	}
	return users
}

func (c chain) isOn(node string) bool {
	if c.Disk != nil && c.Disk.Node == node {
		return true
	}
	return slices.ContainsFunc(c.Pods, func(p chainPod) bool { return p.Spec.NodeName == node })
}

func (c chain) severity() int {
	worst := neutral.severity()
	if c.Disk != nil {
		worst = c.Disk.State.Level.severity()
	}
	if c.Claim != nil {
		worst = max(worst, c.ClaimState().Level.severity())
	}
	return worst
}

// VolumeState returns the phase of c.Volume.
func (c chain) VolumeState() state { return phaseState(string(c.Volume.Status.Phase)) }

// ClaimState returns the phase of c.Claim.
func (c chain) ClaimState() state { return phaseState(string(c.Claim.Status.Phase)) }

func phaseState(phase string) state {
	switch phase {
	case "Bound":
		return state{good, phase}
	case "Pending":
		return state{warning, phase}
	case "Failed", "Lost":
		return state{bad, phase}
	default:
		return state{neutral, phase}
	}
}

func diskOfEntry(e lifecycle.Status) *disk {
	d := &disk{
		Path: e.Path, Bytes: e.Bytes, State: state{neutral, e.State.String()}, LastWipe: e.LastWipe,
		Reason: cmp.Or(e.Progress, e.Warning, e.Reason), Progress: progressBar(e.Progress),
	}
	switch {
	case e.State == lifecycle.StateFailed, e.State == lifecycle.StateVanished && e.PV != "":
		d.State.Level = bad
	case e.State == lifecycle.StateHeld, e.State == lifecycle.StateCleaning, e.Warning != "":
		d.State.Level = warning
	case e.State == lifecycle.StateBound:
		d.State.Level = good
	}
	return d
}

// needsExplanation reports whether the events of a local volume say what is happening to it.
func needsExplanation(pv *v1.PersistentVolume) bool {
	if pv.Spec.Local == nil {
		return false
	}
	phase := pv.Status.Phase
	return phase == v1.VolumeReleased || phase == v1.VolumeFailed || pv.Annotations[localpv.AnnCondition] != ""
}

// diskOfVolume returns nil unless the volume is local.
func diskOfVolume(pv *v1.PersistentVolume, events []v1.Event) *disk {
	if pv.Spec.Local == nil {
		return nil
	}
	e := lifecycle.Status{Path: pv.Spec.Local.Path, PV: pv.Name, Bytes: pv.Spec.Capacity.Storage().Value(), Warning: pv.Annotations[localpv.AnnCondition]}
	switch pv.Status.Phase {
	case v1.VolumeBound:
		e.State = lifecycle.StateBound
	case v1.VolumeReleased:
		e.State = lifecycle.StateReleased
	case v1.VolumeFailed:
		e.State = lifecycle.StateFailed
	default:
		e.State = lifecycle.StateOffered
	}

	if proof, ok := pv.Annotations[localpv.AnnLastWipe]; ok {
		if err := json.Unmarshal([]byte(proof), &e.LastWipe); err != nil {
			e.LastWipe = nil // The annotation may have been decoded in part.
		}
	}
	if needsExplanation(pv) {
		own := slices.DeleteFunc(slices.Clone(events), func(event v1.Event) bool { return event.InvolvedObject.UID != pv.UID })
		switch latest := eventMoments(own); {
		case len(latest) == 0:
		case latest[0].State.Text == lifecycle.ReasonCleaning:
			e.State = lifecycle.StateCleaning
			e.Progress = latest[0].Detail
		case latest[0].State.Level == warning:
			e.Warning = latest[0].Detail
		default:
			e.Reason = latest[0].Detail
		}
	}
	d := diskOfEntry(e)
	d.Node = affinityNode(pv)
	return d
}

// affinityNode returns the node that a local volume is on, if its affinity names one.
func affinityNode(pv *v1.PersistentVolume) string {
	if pv.Spec.NodeAffinity == nil || pv.Spec.NodeAffinity.Required == nil {
		return ""
	}
	for _, term := range pv.Spec.NodeAffinity.Required.NodeSelectorTerms {
		for _, r := range slices.Concat(term.MatchExpressions, term.MatchFields) {
			namesNode := r.Key == v1.LabelHostname || r.Key == metav1.ObjectNameField
			if namesNode && r.Operator == v1.NodeSelectorOpIn && len(r.Values) == 1 {
				return r.Values[0]
			}
		}
	}
	return ""
}

// progressBar returns the bar for a wipe's progress, such as "zeroing: 40%", or nil.
func progressBar(progress string) *bar {
	percent, ok := cleaner.PercentIn(progress)
	if !ok {
		return nil
	}
	return &bar{Percent: percent, Level: neutral}
}
