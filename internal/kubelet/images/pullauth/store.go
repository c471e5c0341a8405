package pullauth

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

const (
	intentKind = "ImagePullIntent"
	recordKind = "ImagePulledRecord"
	filePrefix = "sha256-"
)

// A Store persists which images the node pulled and with which credentials, in the upstream
// kubelet's layout and format:
//
//	image_manager/pulling/sha256-…  ImagePullIntent: a pull has started; keyed by image name
//	image_manager/pulled/sha256-…   ImagePulledRecord: who may use an image; keyed by image ID
//
// The files contain kubelet.config.k8s.io/v1beta1 JSON and are named by the hash of their key. Looking
// up a file that is corrupt or of another version is an error, and every pod must then pull the
// image again. A Store is safe for concurrent use.
type Store struct {
	intentDir, recordDir string

	mu       sync.Mutex     // guards the files and the fields below
	inFlight map[string]int // number of running pulls, by image
	// unknownOutcome contains the images whose pull may or may not have succeeded. Their intents are
	// retained until Prune has checked whether the image exists.
	unknownOutcome map[string]bool
	intents        prometheus.Gauge
	records        prometheus.Gauge
}

// NewStore opens the store in dir, the kubelet's root directory, creating its subdirectories if
// needed. metrics may be nil.
func NewStore(dir string, metrics prometheus.Registerer) (*Store, error) {
	s := &Store{
		intentDir: filepath.Join(dir, "image_manager", "pulling"),
		recordDir: filepath.Join(dir, "image_manager", "pulled"),
		inFlight:  map[string]int{}, unknownOutcome: map[string]bool{},
		intents: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "kubelet_imagemanager_ondisk_pullintents", Help: "Number of image pull intents stored on disk.",
		}),
		records: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "kubelet_imagemanager_ondisk_pulledrecords", Help: "Number of pulled image records stored on disk.",
		}),
	}
	for subdir, gauge := range map[string]prometheus.Gauge{s.intentDir: s.intents, s.recordDir: s.records} {
		if err := os.MkdirAll(subdir, 0o700); err != nil {
			return nil, fmt.Errorf("open image pull records: %w", err)
		}
		files, err := list(subdir)
		if err != nil {
			return nil, fmt.Errorf("open image pull records: %w", err)
		}
		gauge.Set(float64(len(files)))
	}

	if metrics != nil {
		metrics.MustRegister(s.intents, s.records)
	}
	return s, nil
}

// Begin records the intent to pull an image, named as in the pod.
func (s *Store) Begin(image string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, err := os.Lstat(path(s.intentDir, image)); err == nil && s.inFlight[image] == 0 {
		s.unknownOutcome[image] = true // left by an earlier pull, perhaps before a crash
	}
	intent := &kubeletconfig.ImagePullIntent{TypeMeta: typeMeta(intentKind), Image: image}
	if err := s.writeLocked(s.intentDir, image, intent); err != nil {
		return err
	}
	s.inFlight[image]++
	return nil
}

// End records that a pull has finished; known is false if its outcome is unknown. The intent is
// removed after the last pull of the image, unless any outcome was unknown.
func (s *Store) End(image string, known bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !known {
		s.unknownOutcome[image] = true
	}
	s.inFlight[image]--
	if s.inFlight[image] > 0 {
		return nil
	}
	delete(s.inFlight, image)
	if s.unknownOutcome[image] {
		return nil
	}
	return s.removeLocked(s.intentDir, image)
}

// Lookup returns the record of the image with the given ID, or nil if there is none. pulled reports
// whether the node has pulled or is pulling it, either as image (the pod's name for it) or under
// one of names (the runtime's).
//
// An image that exists after a pull with an unknown outcome gets an empty record, which authorizes
// no pod, so that the intent can be removed.
func (s *Store) Lookup(image, id string, names []string) (record *kubeletconfig.ImagePulledRecord, pulled bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	record, err = s.recordLocked(id)
	if err != nil || record != nil {
		return record, true, err
	}
	record, err = s.adoptLocked(id, names)
	if err != nil || record != nil {
		return record, true, err
	}
	found, finished, err := s.findIntentLocked(image, names)
	switch {
	case err != nil:
		return nil, true, err
	case finished:
		return nil, true, s.writeLocked(s.recordDir, id, newRecord(id))
	}
	return nil, found, nil
}

// adoptLocked copies the record that is stored under one of an image's digests to the image's ID. It returns
// that record, or nil. Such records are left by a kubelet that keys them by the result of the pull, which is a
// digest with CRI-O before 1.36.
func (s *Store) adoptLocked(id string, names []string) (*kubeletconfig.ImagePulledRecord, error) {
	for _, name := range names {
		if !strings.Contains(name, "@") {
			continue
		}
		record, err := s.recordLocked(name)
		if err != nil {
			return nil, err
		}
		if record != nil {
			record.ImageRef = id
			return record, s.writeLocked(s.recordDir, id, record)
		}
	}
	return nil, nil
}

// findIntentLocked reports whether there is a pull intent under any name of an image, and whether
// all such pulls have finished.
func (s *Store) findIntentLocked(image string, names []string) (found, finished bool, err error) {
	aliases := map[string]bool{Normalize(image): true}
	for _, name := range names {
		aliases[Normalize(name)] = true
	}
	files, err := list(s.intentDir)
	if err != nil {
		return false, false, err
	}

	ownFile := path(s.intentDir, image)
	finished = true
	for _, file := range files {
		var intent kubeletconfig.ImagePullIntent
		err := read(file, intentKind, &intent)
		if file == ownFile { // counts even if it is corrupt
			intent.Image = image
		} else if err != nil || !aliases[Normalize(intent.Image)] {
			continue
		}
		found = true
		if s.inFlight[intent.Image] > 0 {
			finished = false
		}
	}
	return found, found && finished, nil
}

// Add records who may use the image with the given ID under name, which has no tag or digest.
func (s *Store) Add(id, name string, access kubeletconfig.ImagePullCredentials) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	record, err := s.recordLocked(id)
	if err != nil || record == nil { // a corrupt record is replaced
		record = newRecord(id)
	}
	sum, changed := Add(record.CredentialMapping[name], access)
	if !changed {
		return nil
	}
	record.LastUpdatedTime = metav1.Now()
	record.CredentialMapping[name] = sum
	return s.writeLocked(s.recordDir, id, record)
}

// Prune removes the records of deleted images and the intents of finished pulls. images is the
// runtime's image list at the given time. An image left by a pull that a crash interrupted gets an
// empty record, which authorizes no pod.
func (s *Store) Prune(images []*runtimeapi.Image, at time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	liveRefs := map[string]bool{}
	idByName := map[string]string{}
	for _, image := range images {
		liveRefs[image.GetId()] = true
		for _, names := range [][]string{image.GetRepoTags(), image.GetRepoDigests()} {
			for _, name := range names {
				idByName[name] = image.GetId()
				liveRefs[name] = true // see adoptLocked
			}
		}
	}

	// Intents and records are pruned independently of each other.
	intentsErr := s.pruneIntentsLocked(idByName, at)
	recordsErr := s.pruneRecordsLocked(liveRefs, at)
	return errors.Join(intentsErr, recordsErr)
}

// pruneIntentsLocked removes the intents of the pulls that had finished at the given time. idByName
// contains the images that existed then.
func (s *Store) pruneIntentsLocked(idByName map[string]string, at time.Time) error {
	files, err := list(s.intentDir)
	errs := []error{err}
	for _, file := range files {
		info, err := os.Lstat(file)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		if info.ModTime().After(at) {
			continue // newer than the image list
		}
		var intent kubeletconfig.ImagePullIntent
		if err := read(file, intentKind, &intent); err != nil {
			continue // a corrupt intent still marks a pull
		}
		if s.inFlight[intent.Image] > 0 {
			continue
		}
		if id, ok := idByName[Normalize(intent.Image)]; ok {
			record, err := s.recordLocked(id)
			if err == nil && record == nil {
				err = s.writeLocked(s.recordDir, id, newRecord(id))
			}
			if err != nil {
				errs = append(errs, err)
				continue
			}
		}
		errs = append(errs, s.removeLocked(s.intentDir, intent.Image))
	}
	return errors.Join(errs...)
}

// pruneRecordsLocked removes the records that predate the given time and whose image is not in
// liveRefs, the IDs and names of the images that existed then.
func (s *Store) pruneRecordsLocked(liveRefs map[string]bool, at time.Time) error {
	files, err := list(s.recordDir)
	errs := []error{err}
	at = at.Truncate(time.Second) // the precision of timestamps in records
	for _, file := range files {
		var record kubeletconfig.ImagePulledRecord
		if err := read(file, recordKind, &record); err != nil {
			continue // Lookup reports the error
		}
		if !liveRefs[record.ImageRef] && record.LastUpdatedTime.Time.Before(at) {
			errs = append(errs, s.removeLocked(s.recordDir, record.ImageRef))
		}
	}
	return errors.Join(errs...)
}

func newRecord(id string) *kubeletconfig.ImagePulledRecord {
	return &kubeletconfig.ImagePulledRecord{
		TypeMeta: typeMeta(recordKind), LastUpdatedTime: metav1.Now(), ImageRef: id,
		CredentialMapping: map[string]kubeletconfig.ImagePullCredentials{},
	}
}

// recordLocked returns the record of an image, or nil if there is none.
func (s *Store) recordLocked(id string) (*kubeletconfig.ImagePulledRecord, error) {
	var record kubeletconfig.ImagePulledRecord
	err := read(path(s.recordDir, id), recordKind, &record)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, err
	case record.ImageRef != id:
		return nil, fmt.Errorf("%s is the record of another image, %s", path(s.recordDir, id), record.ImageRef)
	}
	if record.CredentialMapping == nil {
		record.CredentialMapping = map[string]kubeletconfig.ImagePullCredentials{}
	}
	return &record, nil
}

func (s *Store) writeLocked(dir, key string, object any) error {
	data, err := json.Marshal(object)
	if err != nil {
		return err
	}
	file := path(dir, key)
	_, err = os.Lstat(file)
	isNew := err != nil
	if err := atomicfile.Write(file, append(data, '\n'), 0o600); err != nil {
		return err
	}
	if isNew {
		s.gauge(dir).Inc()
	}
	return nil
}

func (s *Store) removeLocked(dir, key string) error {
	if dir == s.intentDir {
		delete(s.unknownOutcome, key)
	}
	err := os.Remove(path(dir, key))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		s.gauge(dir).Dec()
	}
	return err
}

func (s *Store) gauge(dir string) prometheus.Gauge {
	if dir == s.intentDir {
		return s.intents
	}
	return s.records
}

func typeMeta(kind string) metav1.TypeMeta {
	return metav1.TypeMeta{APIVersion: kubeletconfig.SchemeGroupVersion.String(), Kind: kind}
}

// path returns the file in dir that stores the intent or record with the given key.
func path(dir, key string) string {
	return filepath.Join(dir, fmt.Sprintf("%s%x", filePrefix, sha256.Sum256([]byte(key))))
}

// list returns the paths of the record files in dir.
func list(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	var files []string
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), filePrefix) && e.Type().IsRegular() {
			files = append(files, filepath.Join(dir, e.Name()))
		}
	}
	return files, err
}

// read decodes a file strictly, because an unknown field might be a restriction.
func read(file, kind string, into any) error {
	data, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	if err := decode(data, kind, into); err != nil {
		return fmt.Errorf("%s: %w (the image will be pulled again)", file, err)
	}
	return nil
}

func decode(data []byte, kind string, into any) error {
	var head metav1.TypeMeta
	if err := json.Unmarshal(data, &head); err != nil {
		return err
	}
	if want := typeMeta(kind); head != want {
		return fmt.Errorf("got kind %s of %q, want kind %s of %q", head.Kind, head.APIVersion, want.Kind, want.APIVersion)
	}
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()
	return dec.Decode(into)
}
