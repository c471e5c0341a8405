package manifest

import (
	"encoding"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// check compares the document with a Go type: every key must be a field of the type and appear
// once, and every value must have the field's type.
func (d *decoder) check(root *value, t reflect.Type) {
	c := checker{decoder: d, root: t}
	c.value(root, t, "")
}

// checkCustom checks a custom resource as far as is possible without its schema.
func (d *decoder) checkCustom(root *value) {
	d.duplicates(root, "")
	for _, m := range root.fields {
		if m.name == "metadata" {
			c := checker{decoder: d, root: reflect.TypeFor[metav1.PartialObjectMetadata]()}
			c.value(m.value, reflect.TypeFor[metav1.ObjectMeta](), m.name)
		} else {
			d.allDuplicates(m.value, child("", m.name))
		}
	}
}

// allDuplicates reports the duplicate keys in v and below it.
func (d *decoder) allDuplicates(v *value, path string) {
	d.duplicates(v, path)
	for _, m := range v.fields {
		d.allDuplicates(m.value, child(path, m.name))
	}
	for i, item := range v.items {
		d.allDuplicates(item, index(path, i))
	}
}

// A checker walks a document and its type side by side.
type checker struct {
	*decoder
	root reflect.Type // the type of the whole document
}

func (c *checker) wrongType(v *value, path, want string, hint shellword.Remedy) {
	got := v.describe()
	if c.isConfidential(path) {
		got = v.describeKind()
	}
	c.report(v.line, v.col, ReasonWrongType, path, fmt.Sprintf("expected %s, got %s", want, got), "", hint)
}

// duplicates reports the keys that a mapping has more than once.
func (d *decoder) duplicates(v *value, path string) {
	for _, m := range v.repeated {
		other := v.fields[v.index[m.name]].line
		message := fmt.Sprintf("duplicate key, first written at line %d", other)
		if d.ignores(ReasonDuplicateKey) {
			message = fmt.Sprintf("duplicate key, written again at line %d", other)
		}
		d.report(m.line, m.col, ReasonDuplicateKey, d.pathOf(path, m), message, "", "keep one of the two")
	}
}

// value checks that v, which is at path, can be decoded into the type t.
func (c *checker) value(v *value, t reflect.Type, path string) {
	t = deref(t)
	if t.Kind() == reflect.Struct || t.Kind() == reflect.Map || t.Kind() == reflect.Interface || isUnmarshaler(t) {
		c.duplicates(v, path) // elsewhere a mapping is a mistyped value, and its keys are parts of that value
	}
	switch {
	case v.isNull():
		return // the API treats null as absent
	case isUnmarshaler(t):
		c.unmarshaler(v, t, path)
		return
	}
	switch t.Kind() {
	case reflect.Struct:
		c.object(v, t, path)
	case reflect.Map:
		c.dictionary(v, t, path)
	case reflect.Slice:
		c.list(v, t, path)
	case reflect.String:
		c.text(v, path)
	case reflect.Bool:
		c.boolean(v, path)
	case reflect.Int, reflect.Int32, reflect.Int64, reflect.Int8, reflect.Int16, reflect.Uint8:
		c.integer(v, t, path)
	default:
		// The API types use no other kind; decoding would reject a wrong value.
	}
}

// isUnmarshaler reports whether a value of type t decodes itself.
func isUnmarshaler(t reflect.Type) bool {
	t = reflect.PointerTo(t)
	return t.Implements(reflect.TypeFor[json.Unmarshaler]()) || t.Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}

func (c *checker) object(v *value, t reflect.Type, path string) {
	if v.shape != mapping {
		c.wrongType(v, path, "a mapping", c.mappingHint(v, t))
		return
	}
	known := fieldsOf(t)
	for _, m := range v.fields {
		if f, ok := known.byName[m.name]; ok {
			c.value(m.value, f.Type, child(path, m.name))
			continue
		}
		suggestion, hint := c.advise(m, t, path)
		field := c.pathOf(path, m)
		if suggestion != "" { // the key is a misspelled field
			field = child(path, m.name)
		}
		c.report(m.line, m.col, ReasonUnknownField, field, "unknown field", suggestion, hint)
	}
}

func (c *checker) mappingHint(v *value, t reflect.Type) shellword.Remedy {
	names := fieldsOf(t).names
	if v.shape == sequence {
		return "write its fields without the \"- \""
	}
	if len(names) > 6 {
		names = names[:6]
	}
	return shellword.Remedyf("its fields are %s", strings.Join(names, ", "))
}

func (c *checker) dictionary(v *value, t reflect.Type, path string) {
	if v.shape != mapping {
		c.wrongType(v, path, "a mapping", "write `name: value` lines below it")
		return
	}
	for _, m := range v.fields {
		c.value(m.value, t.Elem(), child(path, m.name))
	}
}

func (c *checker) list(v *value, t reflect.Type, path string) {
	if t.Elem().Kind() == reflect.Uint8 {
		c.binary(v, path)
		return
	}
	if v.shape != sequence {
		hint := shellword.Remedyf("begin each item with \"- \"")
		if v.shape == scalar && !c.isConfidential(path) {
			hint = shellword.Remedyf(`write [%s], or one item per line, starting with "- "`, v.text)
		}
		c.wrongType(v, path, "a list", hint)
		return
	}
	for i, item := range v.items {
		c.value(item, t.Elem(), index(path, i))
	}
}

func (c *checker) text(v *value, path string) {
	if v.shape != scalar {
		c.wrongType(v, path, "a string", "begin a multi-line string with \"|\" after the colon")
		return
	}
	if _, ok := v.data.(string); ok {
		return
	}
	hint := shellword.Remedyf("put it in quotes")
	if !c.isConfidential(path) {
		hint += shellword.Remedyf(": %q", v.text)
	}
	c.wrongType(v, path, "a string", hint)
}

func (c *checker) boolean(v *value, path string) {
	if v.shape == scalar {
		if _, ok := v.data.(bool); ok {
			return
		}
	}
	hint := shellword.Remedyf("write true or false")
	if v.text == "true" || v.text == "false" {
		hint = shellword.Remedyf("write %s without quotes", v.text)
	}
	c.wrongType(v, path, "a boolean", hint)
}

func (c *checker) integer(v *value, t reflect.Type, path string) {
	var hint shellword.Remedy
	switch n := v.data.(type) {
	case int64:
		if !reflect.Zero(t).CanInt() || !reflect.Zero(t).OverflowInt(n) {
			return
		}
		hint = shellword.Remedyf("it has at most %d bits", t.Bits())
	case float64:
		// kubectl accepts 1.0 for 1.
		isExactInteger := n == math.Trunc(n) && math.Abs(n) < 1<<53
		if isExactInteger && !reflect.Zero(t).OverflowInt(int64(n)) {
			return
		}
	case string:
		hint = "write a whole number, without a unit"
		if _, err := strconv.ParseFloat(n, 64); err == nil {
			hint = shellword.Remedyf("write %s without quotes", n)
		}
	}
	c.wrongType(v, path, "an integer", hint)
}

// binary checks the value of a []byte field, which JSON encodes as base64.
func (c *checker) binary(v *value, path string) {
	s, ok := v.data.(string)
	if v.shape != scalar || !ok {
		c.wrongType(v, path, "a base64 string", "")
		return
	}
	unwrapped := strings.NewReplacer("\n", "", "\r", "").Replace(s)
	if _, err := base64.StdEncoding.DecodeString(unwrapped); err != nil {
		// The value is omitted: it may be a secret written in the wrong field.
		hint := shellword.Remedyf("encode it with `base64`")
		if c.key.Kind == "Secret" {
			hint = "encode it with `base64`, or write plain text under `stringData`"
		}
		c.report(v.line, v.col, ReasonWrongType, path, "not base64", "", hint)
	}
}

// unmarshaler checks a value whose type implements json.Unmarshaler.
func (c *checker) unmarshaler(v *value, t reflect.Type, path string) {
	data, err := json.Marshal(v.generic())
	if err == nil {
		err = json.Unmarshal(data, reflect.New(t).Interface())
	}
	if err == nil {
		return
	}
	switch t {
	case reflect.TypeFor[resource.Quantity]():
		examples := "500m, 2 or 64Mi"
		if c.parser == nil { // the quantities of settings are sizes
			examples = "512Ki, 10Mi or 1Gi"
		}
		c.wrongType(v, path, "a quantity", shellword.Remedyf("such as %s; a size has no B and no space", examples))
	case reflect.TypeFor[intstr.IntOrString]():
		c.wrongType(v, path, "a number or string", "such as 80 or \"http\"")
	case reflect.TypeFor[metav1.Time](), reflect.TypeFor[metav1.MicroTime]():
		c.wrongType(v, path, "a time", "such as 2026-01-02T15:04:05Z")
	case reflect.TypeFor[metav1.Duration]():
		c.wrongType(v, path, "a duration", "such as 30s or 1m30s, with its unit; the largest unit is h, so 30 days are 720h")
	default:
		c.wrongType(v, path, "a "+t.Name(), "")
	}
}
