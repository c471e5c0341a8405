package reconciler

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/apimachinery/pkg/watch"
	clienttesting "k8s.io/client-go/testing"
)

// A pvStore is the PersistentVolumes of an API server. Unlike client-go's fake, it has UIDs, resource
// versions and preconditions, on which the safety of data depends. It is safe for concurrent use.
type pvStore struct {
	mu      sync.Mutex                      // guards the fields below
	pvs     map[string]*v1.PersistentVolume // by name; a PV is replaced, never modified
	version int
	events  []watch.Event // those that the watch has not delivered yet
}

func (s *pvStore) list() []*v1.PersistentVolume {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.pvs))
}

func (s *pvStore) takeEvents() []watch.Event {
	s.mu.Lock()
	defer s.mu.Unlock()
	events := s.events
	s.events = nil
	return events
}

func (s *pvStore) get(name string) (*v1.PersistentVolume, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.getLocked(name)
}

func (s *pvStore) getLocked(name string) (*v1.PersistentVolume, error) {
	if s.pvs[name] == nil {
		return nil, apierrors.NewNotFound(v1.Resource("persistentvolumes"), name)
	}
	return s.pvs[name].DeepCopy(), nil
}

func (s *pvStore) putLocked(pv *v1.PersistentVolume) *v1.PersistentVolume {
	s.version++
	pv.ResourceVersion = strconv.Itoa(s.version)
	s.pvs[pv.Name] = pv
	s.events = append(s.events, watch.Event{Type: watch.Modified, Object: pv})
	return pv.DeepCopy()
}

// create also does the work of the volume controller, which sets the first phase.
func (s *pvStore) create(pv *v1.PersistentVolume) (*v1.PersistentVolume, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pvs[pv.Name] != nil {
		return nil, apierrors.NewAlreadyExists(v1.Resource("persistentvolumes"), pv.Name)
	}
	pv = pv.DeepCopy()
	pv.UID = types.UID(fmt.Sprint("pv-", s.version))
	pv.Status.Phase = v1.VolumeAvailable
	if pv.Spec.ClaimRef != nil {
		pv.Status.Phase = v1.VolumeBound
	}
	return s.putLocked(pv), nil
}

func (s *pvStore) update(name string, change func(*v1.PersistentVolume) error) (*v1.PersistentVolume, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	pv, err := s.getLocked(name)
	if err != nil {
		return nil, err
	}
	if err := change(pv); err != nil {
		return nil, err
	}
	return s.putLocked(pv), nil
}

func (s *pvStore) delete(name string, preconditions *metav1.Preconditions) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	pv, err := s.getLocked(name)
	if err != nil {
		return err
	}
	if err := checkPreconditions(pv, preconditions); err != nil {
		return err
	}
	delete(s.pvs, name)
	s.events = append(s.events, watch.Event{Type: watch.Deleted, Object: pv})
	return nil
}

// serve responds to a request of the provisioner.
func (s *pvStore) serve(action clienttesting.Action) (runtime.Object, error) {
	switch a := action.(type) {
	case clienttesting.GetActionImpl:
		return s.get(a.Name)
	case clienttesting.CreateActionImpl:
		return s.create(a.Object.(*v1.PersistentVolume))
	case clienttesting.PatchActionImpl:
		return s.update(a.Name, func(pv *v1.PersistentVolume) error { return applyPatch(pv, a.Patch) })
	case clienttesting.DeleteActionImpl:
		return nil, s.delete(a.Name, a.DeleteOptions.Preconditions)
	default:
		return nil, apierrors.NewMethodNotSupported(v1.Resource("persistentvolumes"), action.GetVerb())
	}
}

// applyPatch applies a merge patch without lists, for which a strategic merge is the same.
func applyPatch(pv *v1.PersistentVolume, patch []byte) error {
	original, err := json.Marshal(pv)
	if err != nil {
		return err
	}
	merged, err := strategicpatch.StrategicMergePatch(original, patch, pv)
	if err != nil {
		return err
	}
	var patched v1.PersistentVolume
	if err := json.Unmarshal(merged, &patched); err != nil {
		return err
	}
	if err := checkPreconditions(pv, &metav1.Preconditions{ResourceVersion: &patched.ResourceVersion}); err != nil {
		return err
	}
	*pv = patched
	return nil
}

func checkPreconditions(object metav1.Object, p *metav1.Preconditions) error {
	if p == nil {
		return nil
	}
	isOtherObject := p.UID != nil && *p.UID != object.GetUID()
	isOtherVersion := p.ResourceVersion != nil && *p.ResourceVersion != object.GetResourceVersion()
	if isOtherObject || isOtherVersion {
		return apierrors.NewConflict(v1.Resource("objects"), object.GetName(), errors.New("the object has been modified"))
	}
	return nil
}

// serveTracked responds to a request for any other resource.
func serveTracked(tracker clienttesting.ObjectTracker, action clienttesting.Action) (runtime.Object, error) {
	if a, ok := action.(clienttesting.DeleteActionImpl); ok {
		object, err := tracker.Get(a.Resource, a.Namespace, a.Name)
		if err != nil {
			return nil, err
		}
		if err := checkPreconditions(object.(metav1.Object), a.DeleteOptions.Preconditions); err != nil {
			return nil, err
		}
	}
	_, object, err := clienttesting.ObjectReaction(tracker)(action)
	return object, err
}
