package clusterexport

import "github.com/holdfast-dev/holdfast/internal/lib/shellword"

// A topic is the fixed part of a [Note]. Its code is a public interface.
type topic struct {
	code, message string
	hint          shellword.Remedy
}

// Storage.
var (
	topicCSIVolume = topic{
		"CSIVolume", "These volumes need their CSI driver.",
		"Check that the driver runs in the cluster, and that it finds the same storage there.",
	}
	topicFreeDisk = topic{
		"FreeDisk", "These disks have no claim, and are not exported.",
		"To offer them in the cluster, install Holdfast's provisioner there.",
	}
	topicImageFile = topic{
		"ImageFileVolume", "These volumes are image files, which are mounted only while the node runs. Until they are mounted again, their pods wait.",
		`After "holdfast down", add these lines to /etc/fstab and run "mount -a". Repeat that command after "holdfast uninstall".`,
	}
	topicLostClaim = topic{
		"LostClaim", "These claims name a volume that is not exported, so they stay Pending.",
		`Repair them as "holdfast status" says, and export again.`,
	}
	topicReleasedVolume = topic{
		"ReleasedVolume", "These volumes contain data, but have no claim that is exported. They are Released in the cluster.",
		"To give one to a claim, set its spec.claimRef to that claim's namespace and name, without a uid.",
	}
	topicStaleVolume = topic{
		"StaleVolume", "These volumes contradict the record beside their data, and are not exported.",
		`Repair them as "holdfast status" says, and export again.`,
	}
	topicStorageClass = topic{
		"StorageClass", "These classes are served by the node. Exported claims bind without them, but cannot be expanded, and new claims stay Pending.",
		"Install a provisioner in the cluster, with classes of the same names. Give Holdfast's a hostDir that the node does not use.",
	}
	topicUnboundClaim = topic{
		"UnboundClaim", "These claims have no volume yet.",
		"They get an empty one once the cluster has their storage class.",
	}
)

// Workloads.
var (
	topicEndedPod = topic{
		"EndedPod", "These pods have ended. They are not exported, because they would run again.",
		"Save their logs if you need them.",
	}
	topicFinishedJob = topic{
		"FinishedJob", "These Jobs have finished. They are exported as suspended, so that they do not run again.",
		"Leave them suspended, or delete them.",
	}
	topicHostPath = topic{
		"HostPath", "These workloads mount paths of the host, so they get a nodeSelector for it.",
		"Remove the selector if the paths are equivalent on every node.",
	}
	topicPodSecurityLevel = topic{
		"PodSecurityLevel", "These namespaces get the node's Pod Security level as a label. It also applies to pods that the cluster already has there.",
		"Keep the label while a limited user's objects are in the namespace.",
	}
	topicRejectedPods = topic{
		"RejectedPods", "These workloads violate the Pod Security level of their namespace, so the cluster rejects their pods. For a bare pod, apply.sh fails.",
		"Fix or remove each in the exported file. Relax a namespace's label only if you trust all of its workloads.",
	}
	topicStartOrder = topic{
		"StartOrder", "A cluster starts these pods without waiting for their dependencies.",
		"Add an init container that waits, unless the application retries by itself.",
	}
	topicStaticPod = topic{
		"StaticPod", "These static pods become ordinary pods on this host. Nothing recreates one that is deleted or evicted, as by a drain.",
		"Turn each into a Deployment or a StatefulSet.",
	}
	topicUnfinishedJob = topic{
		"UnfinishedJob", "These Jobs have not finished. They are exported as suspended, because they would start from the beginning.",
		`To run one, use: kubectl patch job NAME --namespace NAMESPACE --patch '{"spec":{"suspend":false}}'`,
	}
	topicUnfinishedPod = topic{
		"UnfinishedPod", "These pods run once and have not ended. They start from the beginning in the cluster.",
		"If that is unsafe, let them end and export again.",
	}
)

// Helm.
var (
	topicBusyRelease = topic{
		"BusyHelmRelease", "Helm is working on these releases, and would refuse to upgrade them in the cluster.",
		"Wait until it has finished, or roll them back, and export again.",
	}
	topicDamagedRelease = topic{
		"DamagedHelmRelease", "These revisions cannot be decoded, and are exported unchanged.",
		`Check the release with "holdfast helm history".`,
	}
	topicRelease = topic{
		"HelmRelease", "These releases retain their history and values. A cluster does not read HelmChart files.",
		`Change them with "helm upgrade --reuse-values". It uses client-side apply; to switch, add "--server-side=true --force-conflicts" once.`,
	}
	topicUntrustedRelease = topic{
		"UntrustedHelmRelease", "A limited user has written revisions of these releases. Helm acts on them with the permissions of whoever runs it.",
		`Read each revision with "helm get all --revision" before you upgrade, roll back or uninstall such a release.`,
	}
)

// Networking.
var (
	topicClusterIP = topic{
		"ClusterIP", "These Services were given a fixed cluster IP. They get another from the cluster.",
		"If clients depend on the address and it is in the cluster's range, set spec.clusterIP in the exported file.",
	}
	topicIPv6 = topic{
		"IPv6", "These Services require IPv6, and a cluster without it rejects them.",
		"Create a dual-stack cluster, or remove ipFamilies and ipFamilyPolicy from the exported file.",
	}
	topicLoadBalancer = topic{
		"LoadBalancer", "A cluster has no built-in load balancer, so these Services no longer listen on the host's ports. They keep the node ports that they name, and get one for each other port.",
		"Install a load balancer such as MetalLB, or connect to the node ports.",
	}
	topicNetworkPolicy = topic{
		"NetworkPolicy", "In a cluster, the network plugin enforces these policies, and some plugins ignore them.",
		"Choose one that enforces them, such as Calico or Cilium, and check any ipBlock against the new pod addresses.",
	}
)

// Access and extensions.
var (
	topicAccount = topic{
		"Account", `These users of "holdfast kubeconfig" are not exported, and their kubeconfigs do not work in the cluster.`,
		`Create new ones, for example with "kubeadm kubeconfig user", and bind roles to them.`,
	}
	topicAPIService = topic{
		"APIService", "These APIs are registered in the cluster, but the objects that they serve are not exported.",
		"Check that their servers store them in a claim or outside the node.",
	}
	topicAutoscaler = topic{
		"Autoscaler", "A cluster has no built-in metrics server, which these autoscalers may need.",
		"Install Holdfast's or upstream's.",
	}
	topicCustomStatus = topic{
		"CustomResourceStatus", "Objects of these kinds have a status, which the cluster ignores if it is a subresource.",
		"Most operators rebuild it. Check the migration guide of any that does not.",
	}
	topicListLike = topic{
		"ListLikeObject", `These objects have a field "items" or "<<", and are not exported, because kubectl would apply the objects in that field instead.`,
		"Check who has written them, and create them in the cluster with another client.",
	}
	topicMutatingWebhook = topic{
		"MutatingWebhook", "These webhooks are registered last, so they do not see the first pods.",
		`If they modify pods, run "kubectl rollout restart" for those workloads once the webhooks are ready.`,
	}
	topicToken = topic{
		"ServiceAccountToken", "These Secrets get new tokens from the cluster.",
		"Give the new tokens, and the cluster's CA, to the clients that have a copy.",
	}
)

// The node.
var (
	topicExternalRuntime = topic{
		"ExternalRuntime", `The node uses this container runtime, in which "holdfast up", "down" and "uninstall" stop every pod, also a cluster's.`,
		"Run none of them while the cluster's kubelet uses the same runtime.",
	}
	topicImage = topic{
		"LocalImage", "These images came from no registry, so the cluster cannot pull them. They are saved in " + ImageArchive + ".",
		shellword.Remedyf("Push them to a registry, or run %q on every node.", shellword.Command("ctr --namespace k8s.io images import", ImageArchive)),
	}
	topicNodeLabel = topic{
		"NodeLabel", "The Node is not exported, and pods may select these labels of it.",
		`Add them to the cluster's nodes with "kubectl label node".`,
	}
	topicProblem = topic{
		"NodeProblem", "The node has these problems. What it has not applied is not exported.",
		`Repair them as "holdfast status" says, and export again.`,
	}
	topicRuntimeClass = topic{
		"RuntimeClass", "These classes name handlers of the node's container runtime.",
		"Configure the same handlers in the cluster's.",
	}
	topicSetting = topic{
		"NodeSetting", "The node's configuration is not exported.",
		"Use the equivalent that is named after each setting.",
	}
)
