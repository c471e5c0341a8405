package checkpoint

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/checkpointfile"
)

// storedFile is the cached state of a file on disk.
type storedFile struct {
	sum     [sha256.Size]byte // the hash of the object's JSON
	version any               // the object's version at the last comparison; nil if never compared
}

// An item is an object that belongs in the checkpoint.
type item struct {
	key checkpointfile.Key
	// version is a comparable value that changes whenever the object does; nil if unknown.
	version any
	// object builds the value to store, and is called only for a new version. If it is nil, any
	// existing file is left unchanged.
	object func() any
}

// save updates the files. Objects are written before the pods that use them and removed after them, so that a
// crash leaves no stored pod without its dependencies. A file that cannot be written or removed does not stop
// the others, and is retried in the next sync.
func (c *Checkpointer) save() error {
	if err := c.scan(); err != nil {
		return err
	}
	pods, podsDelivered := c.cfg.Pods()
	items := c.items(pods)
	isEmpty := len(items) == 0 && len(c.stored) == 0
	if isEmpty && !podsDelivered {
		return nil // the node has never reached the API server
	}
	if err := c.cfg.Store.Check(); err != nil {
		return err
	}

	errs := []error{c.saveContact()}
	desired := make(map[checkpointfile.Key]bool, len(items))
	for _, it := range items {
		desired[it.key] = true
		if err := c.write(it); err != nil {
			errs = append(errs, err)
		}
	}

	// Until the API server has delivered the pods, items may lack objects that are still in use.
	if podsDelivered {
		errs = append(errs, c.removeUnused(desired))
	}
	return errors.Join(errs...)
}

// scan reads the existing files, once.
func (c *Checkpointer) scan() error {
	if c.scanned {
		return nil
	}
	files, err := c.cfg.Store.Files()
	if err != nil {
		return err
	}

	for _, f := range files {
		switch {
		case f.Err != nil:
			c.unreadable[f.Name] = true
			c.markUnusable(f)
		case f.Key.Kind == checkpointfile.LastContact:
			if err := json.Unmarshal(f.Object, &c.contact); err != nil {
				f.Err = fmt.Errorf("%s: %w", f.Name, err)
				c.markUnusable(f)
			}
		default:
			c.stored[f.Key] = storedFile{sum: sha256.Sum256(f.Object)}
		}
	}
	c.scanned = true
	c.countingSince = time.Now()
	return nil
}

// items returns what belongs in the checkpoint, pods last.
func (c *Checkpointer) items(pods []*v1.Pod) []item {
	var items []item
	if node := c.cfg.Node(); node != nil {
		items = append(items, item{nodeKey, node, func() any { return nodeForm(node) }})
	} else {
		items = append(items, item{key: nodeKey})
	}
	items = append(items, c.objectItems(pods)...)
	items = append(items, c.tokenItems(pods)...)
	items = append(items, c.serviceItems(pods)...)
	for _, pod := range pods {
		key := checkpointfile.PodKey(pod.Namespace, pod.Name, string(pod.UID))
		items = append(items, item{key, nil, func() any { return podForm(pod) }})
	}
	return items
}

// objectItems returns the objects that the pods reference. Claims lead to PersistentVolumes, and
// PersistentVolumes lead to CSIDrivers. Stored objects of these two kinds are retained until these chains are
// fully known.
func (c *Checkpointer) objectItems(pods []*v1.Pod) []item {
	seen := c.cfg.Objects.Seen()
	var items []item
	knownClaims := true
	knownVolumes := true
	added := map[podvolumes.Ref]bool{}
	add := func(ref podvolumes.Ref) {
		if added[ref] {
			return
		}
		added[ref] = true
		object, ok := seen[ref]
		switch {
		case ok && object == nil: // the object does not exist
		case ok:
			items = append(items, item{refKey(ref), object, func() any { return object }})
		default: // the object has not been read yet, so its file is left unchanged
			items = append(items, item{key: refKey(ref)})
		}
	}

	for _, pod := range pods {
		for i := range pod.Spec.Volumes {
			if source := pod.Spec.Volumes[i].CSI; source != nil {
				add(podvolumes.Ref{Kind: podvolumes.RefCSIDriver, Name: source.Driver})
			}
		}
		for _, ref := range podvolumes.Refs(pod) {
			add(ref)
			if ref.Kind != podvolumes.RefClaim {
				continue
			}
			object, ok := seen[ref]
			if !ok {
				knownClaims = false
			}
			claim, ok := object.(*v1.PersistentVolumeClaim)
			if !ok || claim.Spec.VolumeName == "" {
				continue
			}
			volume := podvolumes.Ref{Kind: podvolumes.RefPersistentVolume, Name: claim.Spec.VolumeName}
			add(volume)
			object, ok = seen[volume]
			if !ok {
				knownVolumes = false
			}
			if pv, ok := object.(*v1.PersistentVolume); ok && pv.Spec.CSI != nil {
				add(podvolumes.Ref{Kind: podvolumes.RefCSIDriver, Name: pv.Spec.CSI.Driver})
			}
		}
	}

	mayBeUsed := map[checkpointfile.Kind]bool{
		checkpointfile.PersistentVolume: !knownClaims,
		checkpointfile.CSIDriver:        !knownClaims || !knownVolumes,
	}
	for key := range c.stored {
		if mayBeUsed[key.Kind] {
			items = append(items, item{key: key})
		}
	}
	return items
}

// tokenItems returns the pods' tokens. A stored token is retained as long as its pod, because it is
// requested again only when it is due for renewal.
func (c *Checkpointer) tokenItems(pods []*v1.Pod) []item {
	current := make(map[string]bool, len(pods))
	for _, pod := range pods {
		current[string(pod.UID)] = true
	}
	var items []item
	tokens := c.cfg.Objects.Tokens()
	for key, token := range tokens {
		if current[key.Owner()] {
			items = append(items, item{key, token, func() any { return token }})
		}
	}
	for key := range c.stored {
		isPodToken := key.Kind == checkpointfile.Token && current[key.Owner()]
		if isPodToken && tokens[key] == nil {
			items = append(items, item{key: key})
		}
	}
	return items
}

// serviceItems returns the services of the pods' namespaces.
func (c *Checkpointer) serviceItems(pods []*v1.Pod) []item {
	var namespaces []string
	for _, pod := range pods {
		namespaces = append(namespaces, pod.Namespace)
	}
	slices.Sort(namespaces)
	var items []item
	for _, namespace := range slices.Compact(namespaces) {
		it := item{key: servicesKey(namespace)}
		if list, version, ok := c.cfg.Objects.SeenServices(namespace); ok {
			it.version = version
			it.object = func() any { return servicesForm(list) }
		}
		items = append(items, it)
	}
	return items
}

// write writes an object if it differs from the stored one.
func (c *Checkpointer) write(it item) error {
	stored, exists := c.stored[it.key]
	sameVersion := exists && it.version != nil && stored.version == it.version
	if it.object == nil || sameVersion {
		return nil
	}
	data, err := json.Marshal(it.object())
	if err != nil {
		return fmt.Errorf("store %s: %w", it.key, err)
	}
	sum := sha256.Sum256(data)
	if !exists || stored.sum != sum {
		if err := c.cfg.Store.Write(it.key, data); err != nil {
			return fmt.Errorf("store %s: %w", it.key, err)
		}
		delete(c.unreadable, it.key.File())
		c.markUsable(it.key.File())
	}
	c.stored[it.key] = storedFile{sum, it.version}
	return nil
}

// removeUnused removes unused and unreadable files, pods first. The caller ensures that desired is
// complete.
func (c *Checkpointer) removeUnused(desired map[checkpointfile.Key]bool) error {
	var unused []checkpointfile.Key
	retained := map[string]bool{contactKey.File(): true}
	for key := range desired {
		retained[key.File()] = true
	}

	for key := range c.stored {
		if !desired[key] {
			unused = append(unused, key)
		}
	}

	slices.SortFunc(unused, func(a, b checkpointfile.Key) int { return removalOrder(a) - removalOrder(b) })
	var errs []error
	for _, key := range unused {
		if err := c.cfg.Store.Remove(key.File()); err != nil {
			errs = append(errs, err)
			continue
		}
		delete(c.stored, key)
		c.markUsable(key.File())
	}

	for name := range c.unreadable {
		if retained[name] {
			continue // overwritten once the API server has delivered the object
		}
		if err := c.cfg.Store.Remove(name); err != nil {
			errs = append(errs, err)
			continue
		}
		delete(c.unreadable, name)
		c.markUsable(name)
	}
	return errors.Join(errs...)
}

// removalOrder sorts pods before the objects that they use.
func removalOrder(key checkpointfile.Key) int {
	if key.Kind == checkpointfile.Pod {
		return 0
	}
	return 1
}

// A contact records when the API server last responded.
type contact struct {
	LastContact time.Time `json:"answered"`
	// Offline is how long the node has run without contact since then.
	Offline time.Duration `json:"offlineNanoseconds,omitempty"`
}

// saveContact writes the time of the last contact, about once per ContactPeriod.
func (c *Checkpointer) saveContact() error {
	now := time.Now()
	next := contact{LastContact: c.cfg.LastContact()}
	unreachable := next.LastContact.IsZero() || now.Sub(next.LastContact) > c.cfg.ContactPeriod
	switch {
	case unreachable:
		withoutContact := now.Sub(c.countingSince)
		neverReached := c.contact.LastContact.IsZero() && next.LastContact.IsZero()
		if withoutContact < c.cfg.ContactPeriod || neverReached {
			return nil
		}
		if next.LastContact.IsZero() {
			next.LastContact = c.contact.LastContact
		}
		next.Offline = c.contact.Offline + withoutContact
	case c.contact.LastContact.IsZero(), c.contact.Offline > 0, next.LastContact.Before(c.contact.LastContact):
		// This is the first contact, the end of an outage, or the clock was set back: write at once.
	case next.LastContact.Sub(c.contact.LastContact) < c.cfg.ContactPeriod:
		c.countingSince = now
		return nil
	}

	data, err := json.Marshal(next)
	if err == nil {
		err = c.cfg.Store.Write(contactKey, data)
	}
	if err != nil {
		return fmt.Errorf("store time of last API contact: %w", err)
	}

	c.markUsable(contactKey.File())
	c.contact = next
	c.countingSince = now
	return nil
}
