package apps

import (
	"context"
	"maps"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	appsclient "k8s.io/client-go/kubernetes/typed/apps/v1"
	batchclient "k8s.io/client-go/kubernetes/typed/batch/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	nodeclient "k8s.io/client-go/kubernetes/typed/node/v1"
	storageclient "k8s.io/client-go/kubernetes/typed/storage/v1"
	"k8s.io/client-go/metadata"
)

// The types of this file serve the simulated node through client-go's interfaces. A method that they do not
// define panics. client-go's own fakes copy and record every call, which is too slow for thousands of histories.
type (
	simClient struct {
		kubernetes.Interface
		w *world
	}
	simCore struct {
		coreclient.CoreV1Interface
		w *world
	}
	simApps struct {
		appsclient.AppsV1Interface
		w *world
	}
	simPods struct {
		coreclient.PodInterface
		w *world
	}
	simConfigMaps struct {
		coreclient.ConfigMapInterface
		w *world
	}
	simDeployments struct {
		appsclient.DeploymentInterface
		w *world
	}
	simReplicaSets struct {
		appsclient.ReplicaSetInterface
		w *world
	}
	simMetadata struct {
		metadata.ResourceInterface
		w *world
	}

	noBatch    struct{ batchclient.BatchV1Interface }
	noNodes    struct{ coreclient.NodeInterface }
	noEvents   struct{ coreclient.EventInterface }
	noAccounts struct {
		coreclient.ServiceAccountInterface
	}
	noStatefulSets struct {
		appsclient.StatefulSetInterface
	}
	noDaemonSets struct{ appsclient.DaemonSetInterface }
	noJobs       struct{ batchclient.JobInterface }
	noClaims     struct {
		coreclient.PersistentVolumeClaimInterface
	}
	noVolumes struct {
		coreclient.PersistentVolumeInterface
	}
	noStorage struct {
		storageclient.StorageV1Interface
	}
	noClasses struct {
		storageclient.StorageClassInterface
	}
	noCronJobs       struct{ batchclient.CronJobInterface }
	noRuntimes       struct{ nodeclient.NodeV1Interface }
	noRuntimeClasses struct {
		nodeclient.RuntimeClassInterface
	}
)

func (c simClient) CoreV1() coreclient.CoreV1Interface  { return simCore{w: c.w} }
func (c simClient) AppsV1() appsclient.AppsV1Interface  { return simApps{w: c.w} }
func (simClient) BatchV1() batchclient.BatchV1Interface { return noBatch{} }

func (c simCore) Pods(string) coreclient.PodInterface                     { return simPods{w: c.w} }
func (c simCore) ConfigMaps(string) coreclient.ConfigMapInterface         { return simConfigMaps{w: c.w} }
func (simCore) Nodes() coreclient.NodeInterface                           { return noNodes{} }
func (simCore) Events(string) coreclient.EventInterface                   { return noEvents{} }
func (simCore) ServiceAccounts(string) coreclient.ServiceAccountInterface { return noAccounts{} }

func (c simApps) Deployments(string) appsclient.DeploymentInterface { return simDeployments{w: c.w} }

func (c simApps) ReplicaSets(string) appsclient.ReplicaSetInterface { return simReplicaSets{w: c.w} }
func (simApps) StatefulSets(string) appsclient.StatefulSetInterface { return noStatefulSets{} }
func (simApps) DaemonSets(string) appsclient.DaemonSetInterface     { return noDaemonSets{} }

func (noBatch) Jobs(string) batchclient.JobInterface         { return noJobs{} }
func (noBatch) CronJobs(string) batchclient.CronJobInterface { return noCronJobs{} }

func (c simMetadata) Resource(schema.GroupVersionResource) metadata.Getter { return c }
func (c simMetadata) Namespace(string) metadata.ResourceInterface          { return c }

func (simClient) StorageV1() storageclient.StorageV1Interface           { return noStorage{} }
func (noStorage) StorageClasses() storageclient.StorageClassInterface   { return noClasses{} }
func (simCore) PersistentVolumes() coreclient.PersistentVolumeInterface { return noVolumes{} }

func (simCore) PersistentVolumeClaims(string) coreclient.PersistentVolumeClaimInterface {
	return noClaims{}
}

func (simClient) NodeV1() nodeclient.NodeV1Interface                { return noRuntimes{} }
func (noRuntimes) RuntimeClasses() nodeclient.RuntimeClassInterface { return noRuntimeClasses{} }

func (noRuntimeClasses) Get(_ context.Context, name string, _ metav1.GetOptions) (*nodev1.RuntimeClass, error) {
	return nil, apierrors.NewNotFound(nodev1.Resource("runtimeclasses"), name)
}

func (noClaims) List(context.Context, metav1.ListOptions) (*v1.PersistentVolumeClaimList, error) {
	return &v1.PersistentVolumeClaimList{}, nil
}

func (noVolumes) List(context.Context, metav1.ListOptions) (*v1.PersistentVolumeList, error) {
	return &v1.PersistentVolumeList{}, nil
}

func (noClasses) List(context.Context, metav1.ListOptions) (*storagev1.StorageClassList, error) {
	return &storagev1.StorageClassList{}, nil
}

func (noNodes) List(context.Context, metav1.ListOptions) (*v1.NodeList, error) {
	return &v1.NodeList{}, nil
}

func (noEvents) List(context.Context, metav1.ListOptions) (*v1.EventList, error) {
	return &v1.EventList{}, nil
}

func (noStatefulSets) List(context.Context, metav1.ListOptions) (*appsv1.StatefulSetList, error) {
	return &appsv1.StatefulSetList{}, nil
}

func (noDaemonSets) List(context.Context, metav1.ListOptions) (*appsv1.DaemonSetList, error) {
	return &appsv1.DaemonSetList{}, nil
}

func (noJobs) List(context.Context, metav1.ListOptions) (*batchv1.JobList, error) {
	return &batchv1.JobList{}, nil
}

func (noCronJobs) List(context.Context, metav1.ListOptions) (*batchv1.CronJobList, error) {
	return &batchv1.CronJobList{}, nil
}

func (noAccounts) Get(_ context.Context, name string, _ metav1.GetOptions) (*v1.ServiceAccount, error) {
	return nil, apierrors.NewNotFound(v1.Resource("serviceaccounts"), name)
}

func (c simConfigMaps) Get(_ context.Context, name string, _ metav1.GetOptions) (*v1.ConfigMap, error) {
	defer c.w.lock()()
	if config := c.w.app(name).config; config != nil {
		return config, nil
	}
	return nil, apierrors.NewNotFound(v1.Resource("configmaps"), name)
}

func (c simPods) List(context.Context, metav1.ListOptions) (*v1.PodList, error) {
	defer c.w.lock()()
	list := &v1.PodList{Items: make([]v1.Pod, 0, len(c.w.apps))}
	for _, a := range c.w.apps {
		for _, p := range a.pods {
			list.Items = append(list.Items, p.Pod)
		}
	}
	return list, nil
}

// Patch passes a pod through admission again.
func (c simPods) Patch(ctx context.Context, name string, _ types.PatchType, _ []byte, _ metav1.PatchOptions, _ ...string) (*v1.Pod, error) {
	defer c.w.lock()()
	for _, a := range c.w.apps {
		for _, p := range a.pods {
			if p.Name == name {
				old := p.Pod
				p.Annotations = maps.Clone(p.Annotations)
				return nil, c.w.agent.cfg.Pins.Admit(ctx, &p.Pod, &old)
			}
		}
	}
	return nil, apierrors.NewNotFound(v1.Resource("pods"), name)
}

func (c simDeployments) List(context.Context, metav1.ListOptions) (*appsv1.DeploymentList, error) {
	defer c.w.lock()()
	list := &appsv1.DeploymentList{Items: make([]appsv1.Deployment, 0, len(c.w.apps))}
	for _, a := range c.w.apps {
		if a.deployment != nil {
			list.Items = append(list.Items, *a.deployment)
		}
		if a.worker != nil {
			list.Items = append(list.Items, *a.worker)
		}
	}
	return list, nil
}

func (c simReplicaSets) List(context.Context, metav1.ListOptions) (*appsv1.ReplicaSetList, error) {
	defer c.w.lock()()
	list := &appsv1.ReplicaSetList{Items: make([]appsv1.ReplicaSet, 0, len(c.w.apps))}
	for _, a := range c.w.apps {
		for _, p := range a.pods {
			list.Items = append(list.Items, p.replicaSet)
		}
	}
	return list, nil
}

// Patch merges a patch into a Deployment.
func (c simMetadata) Patch(_ context.Context, name string, _ types.PatchType, patch []byte, _ metav1.PatchOptions, _ ...string) (*metav1.PartialObjectMetadata, error) {
	defer c.w.lock()()
	a := c.w.app(name)
	switch {
	case !c.w.agent.survives():
		return nil, errKilled
	case name != a.name && a.worker != nil:
		return nil, nil
	case name != a.name, a.deployment == nil:
		return nil, apierrors.NewNotFound(appsv1.Resource("deployments"), name)
	}
	a.patch(string(patch))
	return nil, nil
}
