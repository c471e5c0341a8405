// Package clusterexport turns the objects of a standalone node into files for a cluster that the
// same host is going to join (`holdfast export`).
//
//	API ─Read─► Source ─NewPlan─► Plan ─Write─► YAML files, apply.sh, images.tar, README.txt
//
// [Export] runs these steps in order.
//
// [NewPlan] is pure. It omits what the cluster creates itself (omit.go), rewrites the rest
// (convert.go, pods.go, volumes.go, helm.go, podsecurity.go), sorts it into files (files.go), and notes
// what has no equivalent in a cluster (notes.go).
//
// No data is copied, so two APIs refer to each volume afterwards. Neither may erase the volume: the
// exported PersistentVolumes name no provisioner and are retained, and package claimdata retains the
// node's own. Nor may both use it at once: apply.sh does not run on the host while the node's pods have
// volumes, and claimdata denies the node's pods a volume while a pod of the cluster has it.
//
// The package starts no goroutines.
package clusterexport

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/podsecurity"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

type object = unstructured.Unstructured

// A Source is the state of a node.
type Source struct {
	// Objects is the result of [Client.Read].
	Objects []*object
	// Config is the configuration that the node runs with.
	Config nodeconfig.Config
	// Problems are the errors that "holdfast status" reports.
	Problems []health.Problem
	// Images are the images of the private containerd.
	Images []runtimehost.StoredImage
	// PodsDir is the kubelet's directory of pods, without symbolic links.
	PodsDir string
	// DownCommand stops the node.
	DownCommand shellword.Line
	// ImageFiles is the result of [FindImageFiles].
	ImageFiles sets.Set[string]
}

// A Plan is the content of an export. Its JSON form is the output of the command.
type Plan struct {
	// NodeName is the host's name in the cluster.
	NodeName string `json:"nodeName"`
	// Files are in the order in which they are applied.
	Files   []*File  `json:"files"`
	Volumes []Volume `json:"volumes"`
	// Images are the names of the images in [ImageArchive].
	Images []string `json:"images"`
	Notes  []*Note  `json:"notes"`

	// pinned indicates that some object can be used only on the node NodeName.
	pinned bool
	// sourceUID is the UID of the node's namespace kube-system. apply.sh uses it to recognize the node's
	// own API.
	sourceUID types.UID
	// podsDir and downCommand are as in [Source].
	podsDir     string
	downCommand shellword.Line
}

// A planner is the state of one call of NewPlan.
type planner struct {
	Plan
	source      Source
	policy      *podsecurity.Policy
	byUID       map[types.UID]*object // the source's objects
	byID        map[string]*object    // the same objects, by idOf
	customKinds sets.Set[string]
	usesDemo    bool // a pod runs the bundled demo image
}

// NewPlan returns the export of a node whose host has the name nodeName in the cluster. It does not
// modify source.
func NewPlan(source Source, nodeName string) (*Plan, error) {
	policy, err := policyOf(source)
	if err != nil {
		return nil, err
	}
	p := &planner{
		Plan: Plan{
			NodeName:    nodeName,
			Volumes:     []Volume{},
			Images:      []string{},
			Notes:       []*Note{},
			podsDir:     source.PodsDir,
			downCommand: source.DownCommand,
		},
		source: source,
		policy: policy,
		byUID:  map[types.UID]*object{},
		byID:   map[string]*object{},

		customKinds: sets.New[string](),
	}
	for _, obj := range source.Objects {
		p.byUID[obj.GetUID()] = obj
		p.byID[idOf(obj)] = obj
		if kindOf(obj) == kindCRD {
			p.customKinds.Insert(field(obj, "spec", "names", "kind") + "." + field(obj, "spec", "group"))
		}
	}
	if system := p.find(kindNamespace, "", metav1.NamespaceSystem); system != nil {
		p.sourceUID = system.GetUID()
	}

	var entries []entry
	for _, obj := range slices.SortedFunc(slices.Values(source.Objects), compareObjects) {
		omit, why := p.omits(obj)
		if omit {
			p.note(why, obj, "")
			continue
		}
		e := entry{original: obj, exported: obj.DeepCopy(), stage: p.stageOf(obj)}
		if err := p.convert(&e); err != nil {
			return nil, fmt.Errorf("%s: %w", describe(obj), err)
		}
		p.noteObject(obj)
		entries = append(entries, splitClaimLimits(e)...)
	}

	p.Files = arrange(entries)
	p.selectImages()
	p.noteNode()
	slices.SortFunc(p.Notes, func(a, b *Note) int { return cmp.Compare(a.Code, b.Code) })
	return &p.Plan, nil
}

// selectImages lists the images that no registry may have, which are the pinned images.
func (p *planner) selectImages() {
	for _, image := range p.source.Images {
		isUnusedDemo := image.Name == runtimehost.DemoImage && !p.usesDemo
		unused := image.Name == runtimehost.PauseImage || isUnusedDemo
		if image.Pinned && image.Name != "" && !unused {
			p.Images = append(p.Images, image.Name)
			p.Images = append(p.Images, image.Digests...)
			p.noteText(topicImage, image.Name)
		}
	}
	slices.Sort(p.Images)
	p.Images = slices.Compact(p.Images)
}

// find returns an object of the source, or nil.
func (p *planner) find(kind, namespace, name string) *object {
	return p.byID[id(kind, namespace, name)]
}

func id(kind, namespace, name string) string { return kind + "/" + namespace + "/" + name }

func idOf(obj *object) string { return id(kindOf(obj), obj.GetNamespace(), obj.GetName()) }

// kindOf returns KIND.GROUP, or KIND for the core group.
func kindOf(obj *object) string { return obj.GroupVersionKind().GroupKind().String() }

// describe names an object for a reader.
func describe(obj *object) string {
	return obj.GetKind() + " " + strings.TrimPrefix(obj.GetNamespace()+"/"+obj.GetName(), "/")
}

// field returns the string at a path, or "".
func field(obj *object, path ...string) string {
	value, _, _ := unstructured.NestedString(obj.Object, path...)
	return value
}

// has reports whether there is a value at a path.
func has(obj *object, path ...string) bool {
	value, _, _ := unstructured.NestedFieldNoCopy(obj.Object, path...)
	return value != nil
}

// items returns the objects in the list at a path. They are not copies.
func items(obj *object, path ...string) (found []map[string]any) {
	value, _, _ := unstructured.NestedFieldNoCopy(obj.Object, path...)
	list, _ := value.([]any)
	for _, item := range list {
		if fields, ok := item.(map[string]any); ok {
			found = append(found, fields)
		}
	}
	return found
}

// edit lets change modify the value at a path, or the whole object, as a T.
func edit[T any](obj *object, change func(*T), path ...string) error {
	fields, _, err := unstructured.NestedMap(obj.Object, path...)
	if err != nil {
		return err
	}
	var typed T
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(fields, &typed); err != nil {
		return err
	}
	change(&typed)
	fields, err = runtime.DefaultUnstructuredConverter.ToUnstructured(&typed)
	if err != nil {
		return err
	}
	if len(path) == 0 {
		obj.Object = fields
		return nil
	}
	return unstructured.SetNestedMap(obj.Object, fields, path...)
}
