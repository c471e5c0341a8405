package kubeletconfig

import (
	"encoding/csv"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strconv"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	logsapi "k8s.io/component-base/logs/api/v1"
	"k8s.io/kubelet/config/v1beta1"
)

// parse converts a flag's text, in upstream's syntax for type t, to the value that encoding/json
// would decode.
func parse(t reflect.Type, r rule, text string) (any, error) {
	switch t {
	case reflect.TypeFor[metav1.Duration](), reflect.TypeFor[logsapi.TimeOrMetaDuration]():
		d, err := time.ParseDuration(text)
		if err != nil {
			return nil, fmt.Errorf("%q is not a duration such as 30s or 1m30s", text)
		}
		return d.String(), nil
	case reflect.TypeFor[[]v1.Taint]():
		return parseTaints(text)
	case reflect.TypeFor[map[string][]string]():
		return parseHeaders(text)
	case reflect.TypeFor[logsapi.VModuleConfiguration]():
		return parseVModule(text)
	case reflect.TypeFor[[]v1beta1.MemoryReservation]():
		return parseReservedMemory(text)
	case reflect.TypeFor[resource.QuantityValue]():
		if _, err := resource.ParseQuantity(text); err != nil {
			return nil, fmt.Errorf("%q is not a size such as 1Mi", text)
		}
		return text, nil
	}

	switch t.Kind() {
	case reflect.Bool:
		b, err := strconv.ParseBool(text)
		if err != nil {
			return nil, fmt.Errorf("%q is neither true nor false", text)
		}
		return b, nil
	case reflect.Int32, reflect.Int64, reflect.Uint32:
		n, err := strconv.ParseInt(text, 0, 64)
		if err != nil || !fits(n, t.Kind()) {
			return nil, fmt.Errorf("%q is not an integer in range", text)
		}
		return n, nil
	case reflect.String:
		return text, nil
	case reflect.Map:
		return parseMap(t, r, text)
	default:
		return parseList(text)
	}
}

// fits reports whether an integer of the given kind can represent n.
func fits(n int64, kind reflect.Kind) bool {
	switch kind {
	case reflect.Int32:
		return n >= math.MinInt32 && n <= math.MaxInt32
	case reflect.Uint32:
		return n >= 0 && n <= math.MaxUint32
	default:
		return true
	}
}

// typeName returns the name of t in the help text.
func typeName(t reflect.Type) string {
	switch {
	case t == reflect.TypeFor[metav1.Duration](), t == reflect.TypeFor[logsapi.TimeOrMetaDuration]():
		return "duration"
	case t.Kind() == reflect.Bool:
		return "bool"
	case t.Kind() == reflect.Map:
		return "mapping"
	case t.Kind() == reflect.Slice:
		return "list"
	case t.Kind() == reflect.String:
		return "string"
	default:
		return "int"
	}
}

// split returns the items between separators, without surrounding spaces and without empty items.
func split(text, separator string) []string {
	var items []string
	for item := range strings.SplitSeq(text, separator) {
		item = strings.TrimSpace(item)
		if item != "" {
			items = append(items, item)
		}
	}
	return items
}

// parseList parses `a,b`, where an item may be in double quotes.
func parseList(text string) ([]any, error) {
	list := []any{}
	if text == "" {
		return list, nil
	}
	items, err := csv.NewReader(strings.NewReader(text)).Read()
	if err != nil {
		return nil, fmt.Errorf("%q is not a list such as a,b: %w", text, err)
	}
	for _, item := range items {
		item = strings.TrimSpace(item)
		if item != "" {
			list = append(list, item)
		}
	}
	return list, nil
}

// parseVModule parses `pattern=4,pattern=2`.
func parseVModule(text string) ([]any, error) {
	list := []any{}
	for _, item := range split(text, ",") {
		pattern, level, _ := strings.Cut(item, "=")
		n, err := strconv.ParseUint(level, 10, 31)
		if err != nil {
			return nil, fmt.Errorf("%q is not of the form pattern=4", item)
		}
		list = append(list, logsapi.VModuleItem{FilePattern: pattern, Verbosity: logsapi.VerbosityLevel(n)})
	}
	return list, nil
}

// parseReservedMemory parses `0:memory=1Gi,hugepages-2Mi=4Mi;1:memory=1Gi`.
func parseReservedMemory(text string) ([]any, error) {
	list := []any{}
	for _, item := range split(text, ";") {
		reservation, ok := parseReservation(item)
		if !ok {
			return nil, fmt.Errorf("%q is not a reservation such as 0:memory=1Gi", item)
		}
		list = append(list, reservation)
	}
	return list, nil
}

// parseReservation parses `0:memory=1Gi,hugepages-2Mi=4Mi`.
func parseReservation(text string) (_ v1beta1.MemoryReservation, ok bool) {
	node, amounts, _ := strings.Cut(text, ":")
	n, err := strconv.ParseInt(node, 10, 32)
	if err != nil {
		return v1beta1.MemoryReservation{}, false
	}
	limits := v1.ResourceList{}
	for _, amount := range split(amounts, ",") {
		name, value, _ := strings.Cut(amount, "=")
		quantity, err := resource.ParseQuantity(value)
		if err != nil {
			return v1beta1.MemoryReservation{}, false
		}
		limits[v1.ResourceName(name)] = quantity
	}
	return v1beta1.MemoryReservation{NumaNode: int32(n), Limits: limits}, len(limits) > 0
}

// parseMap parses `a=b,c=d`, or `a<b,c<d` for eviction thresholds.
func parseMap(t reflect.Type, r rule, text string) (map[string]any, error) {
	separator := "="
	if r.field == "evictionHard" || r.field == "evictionSoft" {
		separator = "<"
	}
	all := map[string]any{}
	for _, item := range split(text, ",") {
		name, value, ok := strings.Cut(item, separator)
		name = strings.TrimSpace(name)
		value = strings.TrimSpace(value)
		if !ok || name == "" {
			return nil, fmt.Errorf("%q is not of the form name%svalue", item, separator)
		}
		if t.Elem().Kind() != reflect.Bool {
			all[name] = value
			continue
		}
		b, err := strconv.ParseBool(value)
		if err != nil {
			return nil, fmt.Errorf("%s: %q is neither true nor false", name, value)
		}
		all[name] = b
	}
	return all, nil
}

// parseHeaders parses `Name:value,Name:value`.
func parseHeaders(text string) (map[string]any, error) {
	all := map[string]any{}
	for _, item := range split(text, ",") {
		name, value, ok := strings.Cut(item, ":")
		name = strings.TrimSpace(name)
		if !ok || name == "" {
			return nil, errors.New("a header is not of the form Name:value") // omit the value, which may be secret
		}
		before, _ := all[name].([]any)
		all[name] = append(before, strings.TrimSpace(value))
	}
	return all, nil
}

// parseTaints parses `key=value:effect,key:effect`.
func parseTaints(text string) ([]any, error) {
	taints := []any{}
	for _, item := range split(text, ",") {
		if strings.HasSuffix(item, "-") {
			continue // kubectl's syntax for a removal, which upstream skips
		}
		rest, effect, ok := strings.Cut(item, ":")
		if !ok || rest == "" || effect == "" {
			return nil, fmt.Errorf("%q is not a taint such as dedicated=gpu:NoSchedule", item)
		}
		key, value, _ := strings.Cut(rest, "=")
		taint := map[string]any{"key": key, "effect": effect}
		if value != "" {
			taint["value"] = value
		}
		taints = append(taints, taint)
	}
	return taints, nil
}
