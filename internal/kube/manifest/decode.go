package manifest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"
	kjson "sigs.k8s.io/json"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// maxProblems limits the problems reported for one document.
const maxProblems = 20

const typeHint = "every document needs `apiVersion:` and `kind:`"

// A decoder decodes one document, or one item of a list.
type decoder struct {
	parser   *Parser
	file     string
	inherit  typeMeta // the default type of the enclosing list's items
	key      Key      // the object's key, as far as it is known yet
	problems []Problem
	ignored  []Problem // the problems that a lenient parser accepts
	// confidential is set if any value of the document may be a secret, whatever its kind.
	confidential bool
	positions    *position // see positionsOf
}

// positionsOf returns the positions of the decoder's document, whose tree is root.
func (d *decoder) positionsOf(root *value) *position {
	if d.positions == nil {
		d.positions = root.positions()
	}
	return d.positions
}

// typeMeta is an object's apiVersion and kind as written.
type typeMeta struct{ apiVersion, kind string }

// report records a problem at a field path of the document. suggestion is the probable correct
// spelling, and hint is the remedy. Either may be empty.
func (d *decoder) report(line, col int, reason Reason, path, message, suggestion string, hint shellword.Remedy) {
	problems := &d.problems
	if d.ignores(reason) {
		problems = &d.ignored
	}
	if len(*problems) >= maxProblems {
		return
	}
	if d.isConfidential(path) {
		path = withoutMalformedKey(path)
	}
	if variable.MatchString(message) {
		suggestion, hint = "", variableHint
	}
	*problems = append(*problems, Problem{
		Line: line, Column: col, Reason: reason,
		Object: d.key.object(),
		Field:  path, Message: message, Hint: withSuggestion(suggestion, hint),
	})
}

// list reports whether root is a list of objects, and returns its items and their default type. A
// `List` may contain any kind; a `PodList` and the like contain one kind.
func (d *decoder) list(root *value) (items []*value, inherit typeMeta, ok bool) {
	name := root.str("kind")
	itemKind, isList := strings.CutSuffix(name, "List")
	_, known := d.parser.findExact(root.str("apiVersion"), itemKind)
	switch {
	case !isList:
		return nil, typeMeta{}, false
	case itemKind == "" && root.str("apiVersion") == "v1":
		// The items of a List state their own types.
	case known:
		inherit = typeMeta{root.str("apiVersion"), itemKind}
	default:
		return nil, typeMeta{}, false
	}
	d.key.Kind = name
	for _, f := range root.fields {
		if !slices.Contains([]string{"apiVersion", "kind", "metadata", "items"}, f.name) {
			d.report(f.line, f.col, ReasonUnknownField, f.name, "unknown field", Nearest(f.name, []string{"metadata", "items"}), "")
		}
	}
	d.duplicates(root, "")
	list := root.get("items")
	switch {
	case d.parser.lenient && len(d.ignored) == 0 && (list == nil || list.isNull()): // as Go encodes an empty list
	case list == nil:
		d.report(root.line, root.col, ReasonInvalid, "items", "required", "", "write `items: []` for an empty list")
	case list.shape != sequence:
		d.report(list.line, list.col, ReasonWrongType, "items", "expected a list, got "+list.describe(), "", "")
	default:
		items = list.items
	}
	return items, inherit, true
}

// document decodes the object at root. It reports false if there are problems.
func (d *decoder) document(root *value) (Document, bool) {
	if d.hasEncryptedType(root) {
		return Document{}, false
	}
	k, ok := d.identify(root)
	if !ok {
		return Document{}, false
	}

	isEncrypted := !k.isCustom() && root.get(SOPSField) != nil
	plain := root
	if isEncrypted {
		d.checkEncrypted(root)
		plain = withPlaceholders(root)
	}
	switch {
	case len(d.problems) > 0: // the checks below would stumble over the ciphertext
	case k.isCustom():
		d.checkCustom(plain)
	default:
		d.check(plain, k.Scheme.AllKnownTypes()[k.GVK])
	}
	if len(d.problems) > 0 {
		d.sort()
		return Document{}, false
	}

	written := d.written(root, k)
	doc := Document{
		File: d.file, Line: root.line, Key: d.key, GVK: k.GVK, Written: written, positions: d.positionsOf(root), ignored: d.ignored, sum: sumOf(written),
	}
	if k.isCustom() || isEncrypted || d.parser.lenient {
		doc.root = root
	}
	if isEncrypted {
		written = d.written(plain, k)
	}
	obj, err := decodeWithDefaults(k, written)
	if err != nil {
		d.report(root.line, root.col, ReasonWrongType, "", err.Error(), "", "")
		return Document{}, false
	}
	doc.Object = obj

	d.validate(k, obj, root)
	d.problems = append(d.problems, checkPlainSecret(doc)...)
	d.problems = append(d.problems, checkConfigMap(doc)...)
	if len(d.problems) > 0 {
		d.sort()
		return Document{}, false
	}
	return doc, true
}

// sort orders the problems by their position in the file.
func (d *decoder) sort() {
	slices.SortStableFunc(d.problems, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
	})
}

// identify determines the kind and key of the object at root. It reports false if either is missing
// or unsupported.
func (d *decoder) identify(root *value) (Kind, bool) {
	if root.shape != mapping {
		d.report(root.line, root.col, ReasonSyntax, "", "expected an object, got "+root.describeKind(), "", "begin with `apiVersion:` and `kind:`")
		return Kind{}, false
	}
	meta := root.get("metadata")
	d.key.Name = meta.str("name")
	d.key.Namespace = meta.str("namespace")
	apiVersion := cmp.Or(root.str("apiVersion"), d.inherit.apiVersion)
	name := cmp.Or(root.str("kind"), d.inherit.kind)
	d.key.Kind = name

	untyped := name == "" && apiVersion == ""
	services := root.get("services")
	hasServices := services != nil && services.shape == mapping
	if untyped && hasServices {
		d.report(root.line, root.col, ReasonUnsupported, "", "this is a Compose file, not a Kubernetes manifest", "", "convert it, for example with `kompose convert`")
		return Kind{}, false
	}
	if name == "" || apiVersion == "" {
		missing := "kind"
		if name != "" {
			missing = "apiVersion"
		}
		guess := d.guess(root, missing)
		var hint shellword.Remedy
		if guess == "" {
			hint = typeHint
		}
		d.report(root.line, root.col, ReasonUnsupported, missing, "required", guess, hint)
		return Kind{}, false
	}

	k, problem := d.parser.resolve(apiVersion, name)
	if problem != nil {
		line, col := d.positionsOf(root).locate(problem.Field)
		d.report(line, col, problem.Reason, problem.Field, problem.Message, "", problem.Hint)
		return Kind{}, false
	}
	d.key.Group = k.GVK.Group
	switch {
	case k.Namespaced:
		d.key.Namespace = cmp.Or(d.key.Namespace, DefaultNamespace)
	case !k.isCustom():
		d.key.Namespace = "" // the API server ignores it too
	}

	prefix := meta.str("generateName")
	needsGeneratedName := d.key.Name == "" && prefix != ""
	if needsGeneratedName && d.parser.generateName != nil {
		d.key.Name = d.parser.generateName(prefix)
	}
	if d.key.Name == "" {
		line, col := d.positionsOf(root).locate("metadata.name")
		d.report(line, col, ReasonInvalid, "metadata.name", "required", "", d.nameHint(root))
		return Kind{}, false
	}
	return k, true
}

// guess suggests the missing apiVersion or kind, if the rest of the document implies it.
func (d *decoder) guess(root *value, missing string) string {
	for _, f := range root.fields {
		if f.name != missing && strings.EqualFold(f.name, missing) {
			return missing
		}
	}
	if k, ok := d.parser.findByName(root.str("kind")); ok && missing == "apiVersion" {
		return "apiVersion: " + k.GVK.GroupVersion().String()
	}
	return ""
}

func (d *decoder) nameHint(root *value) shellword.Remedy {
	meta := root.get("metadata")
	if meta.get("generateName") != nil {
		return "generateName cannot be used in a file that is read repeatedly"
	}
	if n := meta.get("name"); n != nil && n.shape == scalar {
		isEmpty := n.data == nil || n.data == ""
		if !isEmpty {
			return shellword.Remedyf("a name is a string: put %s in quotes", n.text)
		}
	}
	return "every object in a file needs a name"
}

// serverFields are the metadata fields that only the API server sets. They appear in the output of
// `kubectl get -o yaml` and are dropped.
var serverFields = []string{"creationTimestamp", "generation", "managedFields", "resourceVersion", "selfLink"}

// written returns the value of [Document.Written].
func (d *decoder) written(root *value, k Kind) json.RawMessage {
	data := root.generic().(map[string]any)
	if !k.isCustom() { // without a status subresource, status is ordinary data
		delete(data, "status")
	}
	data["apiVersion"] = k.GVK.GroupVersion().String()
	data["kind"] = k.GVK.Kind
	if meta, ok := data["metadata"].(map[string]any); ok {
		maps.DeleteFunc(meta, func(name string, _ any) bool { return slices.Contains(serverFields, name) })
		if k.GVK.GroupKind() != (schema.GroupKind{Kind: "Pod"}) {
			delete(meta, "uid")
		}
		delete(meta, "namespace")
		if d.key.Namespace != "" {
			meta["namespace"] = d.key.Namespace
		}
		meta["name"] = d.key.Name
	}

	var b bytes.Buffer
	enc := json.NewEncoder(&b) // sorts map keys
	enc.SetEscapeHTML(false)
	if err := enc.Encode(data); err != nil {
		panic(err) // the tree contains only JSON values
	}
	return bytes.TrimSpace(b.Bytes())
}

// decodeWithDefaults decodes a document and applies upstream's defaults.
func decodeWithDefaults(k Kind, written []byte) (runtime.Object, error) {
	if k.isCustom() {
		obj := &unstructured.Unstructured{}
		err := obj.UnmarshalJSON(written)
		return obj, err
	}
	obj, err := k.Scheme.New(k.GVK)
	if err != nil {
		return nil, err
	}
	if err := kjson.UnmarshalCaseSensitivePreserveInts(written, obj); err != nil {
		return nil, err
	}
	obj.GetObjectKind().SetGroupVersionKind(k.GVK)
	k.Scheme.Default(obj)
	return obj, nil
}

// validate runs upstream's validation and maps its errors to lines.
func (d *decoder) validate(k Kind, obj runtime.Object, root *value) {
	meta := obj.(metav1.Object)
	uid := string(meta.GetUID())
	hasPathSeparator := strings.ContainsAny(uid, "/\\")
	isDotName := uid == "." || uid == ".."
	if hasPathSeparator || isDotName {
		line, col := d.positionsOf(root).locate("metadata.uid")
		d.report(line, col, ReasonInvalid, "metadata.uid", "may not contain a path", "", "remove the field")
	}
	if meta.GetDeletionTimestamp() != nil {
		line, col := d.positionsOf(root).locate("metadata.deletionTimestamp")
		d.report(line, col, ReasonInvalid, "metadata.deletionTimestamp", "only the API server may set it", "", "remove the field")
	}
	for _, e := range validationErrors(k, obj) {
		if exceedsDataLimit(k, e) {
			d.reportDataLimit(k, root)
			continue
		}
		line, col := d.positionsOf(root).locate(e.Field)
		suggestion, hint := advise(e)
		if d.isConfidential(e.Field) && !strings.HasPrefix(e.Field, "metadata") {
			withholdValue(e)
		}
		d.report(line, col, ReasonInvalid, e.Field, ErrorMessage(e), suggestion, hint)
	}
}

// exceedsDataLimit reports whether e rejects the total size of the values of a ConfigMap or a Secret. For a
// ConfigMap, that error has an empty path.
func exceedsDataLimit(k Kind, e *field.Error) bool {
	if e.Type != field.ErrorTypeTooLong {
		return false
	}
	return (k.GVK.Kind == "ConfigMap" && e.Field == "[]") || (k.GVK.Kind == "Secret" && e.Field == "data")
}

// reportDataLimit reports the size of a ConfigMap or a Secret at its largest value.
func (d *decoder) reportDataLimit(k Kind, root *value) {
	var largest string
	var size, line, col int
	for _, section := range root.fields {
		for _, m := range section.value.fields {
			text, _ := m.value.data.(string)
			if section.name != "metadata" && len(text) > size {
				largest = section.name + "[" + m.name + "]"
				size, line, col = len(text), m.line, m.col
			}
		}
	}
	message := fmt.Sprintf("the values of a %s may have %d MiB in all, and this is the largest", k.GVK.Kind, corev1.MaxSecretSize>>20)
	d.report(line, col, ReasonInvalid, largest, message, "", "move large files to a volume or an image, or divide the keys among several objects")
}

func validationErrors(k Kind, obj runtime.Object) field.ErrorList {
	if k.isCustom() {
		meta := obj.(metav1.Object)
		namespaced := meta.GetNamespace() != ""
		return apivalidation.ValidateObjectMetaAccessor(meta, namespaced, apivalidation.NameIsDNSSubdomain, field.NewPath("metadata"))
	}
	internalVersion := schema.GroupVersion{Group: k.GVK.Group, Version: runtime.APIVersionInternal}
	internal, err := k.Scheme.ConvertToVersion(obj.DeepCopyObject(), internalVersion)
	if err != nil {
		return field.ErrorList{field.InternalError(field.NewPath("kind"), err)}
	}
	return k.Validate(internal)
}

// ErrorMessage returns a validation error as the Message of a [Problem].
func ErrorMessage(e *field.Error) string {
	if e.Type == field.ErrorTypeRequired && e.Detail == "" {
		return "required"
	}
	return shorten(lowerFirst(e.ErrorBody()), 400)
}

// advise returns the nearest supported value, or a remedy for the error.
func advise(e *field.Error) (suggestion string, hint shellword.Remedy) {
	bad := fmt.Sprint(e.BadValue)
	switch e.Type {
	case field.ErrorTypeNotSupported:
		return Nearest(bad, quotedSubstrings(e.Detail)), ""
	case field.ErrorTypeRequired:
		return "", "add this field"
	case field.ErrorTypeForbidden:
		if strings.HasPrefix(e.Detail, "may not be set for containers with empty `spec.os.name`") {
			return "", "write spec.os.name: linux"
		}
		if strings.HasPrefix(e.Detail, "SizeLimit field must be") {
			return "", "write a size, such as 64Mi"
		}
		return "", "remove this field"
	default:
		// A file mode that lacks its leading zero, such as 755, was meant as nine bits in octal.
		mode, err := strconv.ParseUint(bad, 8, 9)
		isMode := strings.HasSuffix(e.Field, ".defaultMode") || strings.HasSuffix(e.Field, ".mode")
		if isMode && err == nil {
			return "", shellword.Remedyf("%s is read as a decimal number; write 0%s in YAML, or %d", bad, bad, mode)
		}
		return "", ""
	}
}

// quotedSubstrings returns the double-quoted substrings of s.
func quotedSubstrings(s string) []string {
	var found []string
	parts := strings.Split(s, `"`)
	for i := 1; i < len(parts); i += 2 {
		found = append(found, parts[i])
	}
	return found
}

func lowerFirst(s string) string {
	isAcronym := len(s) > 1 && s[1] >= 'A' && s[1] <= 'Z'
	if s == "" || isAcronym {
		return s
	}
	return strings.ToLower(s[:1]) + s[1:]
}
