package checkpoint

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"

	authenticationv1 "k8s.io/api/authentication/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	v1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/checkpointfile"
)

// The methods in this file serve stored objects when the API server cannot. They read from disk on
// demand, and return an error matching fs.ErrNotExist if the object is not stored.

// Object returns an object that a pod references.
func (c *Checkpointer) Object(ref podvolumes.Ref) (runtime.Object, error) {
	switch ref.Kind {
	case podvolumes.RefConfigMap:
		return read(c, refKey(ref), &v1.ConfigMap{})
	case podvolumes.RefSecret:
		return read(c, refKey(ref), &v1.Secret{})
	case podvolumes.RefClaim:
		return read(c, refKey(ref), &v1.PersistentVolumeClaim{})
	case podvolumes.RefPersistentVolume:
		return read(c, refKey(ref), &v1.PersistentVolume{})
	case podvolumes.RefCSIDriver:
		return read(c, refKey(ref), &storagev1.CSIDriver{})
	case podvolumes.RefRuntimeClass:
		return read(c, refKey(ref), &nodev1.RuntimeClass{})
	case podvolumes.RefTrustBundle:
		return read(c, refKey(ref), &certificatesv1.ClusterTrustBundleList{})
	default:
		return nil, fmt.Errorf("kind %s is not checkpointed: %w", ref.Kind, fs.ErrNotExist)
	}
}

// Token returns the last token issued for a request. It may have expired; the pod starts anyway,
// since the API server that would reject it is unreachable.
func (c *Checkpointer) Token(namespace, account string, request *authenticationv1.TokenRequest) (*authenticationv1.TokenRequest, error) {
	return read(c, checkpointfile.TokenKey(namespace, account, request), &authenticationv1.TokenRequest{})
}

// Services returns the services for the environment of pods in a namespace.
func (c *Checkpointer) Services(namespace string) ([]*v1.Service, error) {
	stored, err := read(c, servicesKey(namespace), &[]v1.Service{})
	if err != nil {
		return nil, err
	}
	services := make([]*v1.Service, 0, len(*stored))
	for i := range *stored {
		services = append(services, &(*stored)[i])
	}
	return services, nil
}

// Node returns the stored Node, which has no conditions, or nil. The result is cached.
func (c *Checkpointer) Node() *v1.Node {
	c.mu.Lock()
	node := c.mu.node
	c.mu.Unlock()
	if node != nil {
		return node
	}
	node, err := read(c, nodeKey, &v1.Node{})
	if err != nil {
		return nil // Problems reports the cause
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.node = node
	return node
}

// read decodes a stored object into the empty value into.
func read[T any](c *Checkpointer, key checkpointfile.Key, into T) (T, error) {
	var none T
	data, err := c.cfg.Store.Read(key)
	if err == nil {
		err = json.Unmarshal(data, into)
	}
	switch {
	case err == nil:
		return into, nil
	case !errors.Is(err, fs.ErrNotExist):
		c.markUnusable(checkpointfile.File{Name: key.File(), Key: key, Err: err})
	}
	return none, fmt.Errorf("checkpoint of %s: %w", key, err)
}

// explain appends a remedy to a file's error.
func explain(err error) string {
	switch {
	case errors.Is(err, checkpointfile.ErrKey):
		return err.Error() + ": restore the previous key, or reconnect to the API server, which rewrites the checkpoint"
	case errors.Is(err, checkpointfile.ErrNoKey):
		return err.Error() + ": configure the key file again, or reconnect to the API server"
	case errors.Is(err, checkpointfile.ErrPlain), errors.Is(err, checkpointfile.ErrDamaged):
		return err.Error() + ": it is rewritten once the API server is reachable"
	case errors.Is(err, checkpointfile.ErrNewer):
		return err.Error() + ": run that release, or reconnect to the API server"
	}
	return err.Error()
}
