package objects

import (
	"context"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// A client reads and watches one object.
type client struct {
	get      func(context.Context, metav1.GetOptions) (runtime.Object, error)
	source   listwatch.Source[object]
	selector string
}

// An object is any API object.
type object interface {
	runtime.Object
	metav1.Object
}

func (s *Store) client(ref podvolumes.Ref) client {
	switch ref.Kind {
	case podvolumes.RefConfigMap:
		return clientOf(s.cfg.Client.ConfigMaps(ref.Namespace), ref.Name)
	case podvolumes.RefSecret:
		return clientOf(s.cfg.Client.Secrets(ref.Namespace), ref.Name)
	case podvolumes.RefClaim:
		return clientOf(s.cfg.Client.PersistentVolumeClaims(ref.Namespace), ref.Name)
	case podvolumes.RefPersistentVolume:
		return clientOf(s.cfg.Client.PersistentVolumes, ref.Name)
	case podvolumes.RefTrustBundle:
		return bundlesClient(s.cfg.Client.ClusterTrustBundles)
	case podvolumes.RefCSIDriver:
		return clientOf(s.cfg.Client.CSIDrivers, ref.Name)
	case podvolumes.RefRuntimeClass:
		return clientOf(s.cfg.Client.RuntimeClasses, ref.Name)
	default:
		panic(fmt.Sprintf("objects: unsupported kind %s", ref.Kind))
	}
}

func clientOf[T runtime.Object, L interface {
	runtime.Object
	metav1.ListInterface
}](typed kubeapi.Resource[T, L], name string) client {
	return client{
		get: func(ctx context.Context, options metav1.GetOptions) (runtime.Object, error) {
			return typed.Get(ctx, name, options)
		},
		source: listwatch.Typed[object](typed),
		// The node authorizer allows list and watch only by name.
		selector: fields.OneTermEqualSelector(metav1.ObjectNameField, name).String(),
	}
}
