//go:build full

package differential

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

// facts is everything that one kubelet reports. A key is a path in the Summary, such as
// pods[web].memory.rssBytes, or a series with its labels. A value is a number or a string.
type facts map[string]any

var (
	sandboxID = regexp.MustCompile(`[0-9a-f]{64}`) // the other IDs have been replaced by names
	// usageSeries selects from /metrics. The other series there describe the kubelet itself.
	usageSeries = regexp.MustCompile(`^kubelet_(volume_stats|container_log|cgroup_manager)_`)
)

// observe queries the kubelet of n.
func observe(ctx context.Context, n *joined.Node, names *strings.Replacer) (facts, error) {
	f := facts{}
	node, err := n.Admin.CoreV1().Nodes().Get(ctx, n.Name, metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	for name, quantity := range node.Status.Capacity {
		f["capacity."+string(name)] = quantity.AsApproximateFloat64()
	}
	for _, path := range []string{"stats/summary", "metrics/cadvisor", "metrics/resource", "metrics"} {
		body, err := n.Admin.CoreV1().RESTClient().Get().AbsPath("/api/v1/nodes", n.Name, "proxy", path).DoRaw(ctx)
		if err != nil {
			return nil, fmt.Errorf("get %s of %s: %w", path, n.Name, err)
		}
		text := sandboxID.ReplaceAllString(names.Replace(string(body)), "sandbox")
		if path == "stats/summary" {
			var summary any
			err = json.Unmarshal([]byte(text), &summary)
			f.addJSON("", summary)
		} else {
			err = f.addSeries(path, text)
		}
		if err != nil {
			return nil, fmt.Errorf("parse %s of %s: %w", path, n.Name, err)
		}
	}
	return f, nil
}

// addJSON adds the leaves of a value.
func (f facts) addJSON(path string, value any) {
	switch v := value.(type) {
	case map[string]any:
		for key, child := range v {
			f.addJSON(strings.TrimPrefix(path+"."+key, "."), child)
		}
	case []any:
		for i, item := range v {
			f.addJSON(fmt.Sprintf("%s[%v]", path, itemKey(item, i)), item)
		}
	case nil:
	default:
		f[path] = v
	}
}

// itemKey returns the field that identifies an item of a list, or else its index.
func itemKey(item any, index int) any {
	fields, _ := item.(map[string]any)
	if ref, ok := fields["podRef"].(map[string]any); ok {
		fields = ref
	}
	for _, name := range []string{"mountPath", "name", "type"} {
		if key, ok := fields[name]; ok {
			return key
		}
	}
	return index
}

// addSeries adds the series of an endpoint, with their type. It omits cgroups that are not the
// node's.
func (f facts) addSeries(path, text string) error {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(text))
	for name, family := range families {
		if path == "metrics" && !usageSeries.MatchString(name) {
			continue
		}
		if path == "metrics/resource" {
			name = "resource:" + name // some names are also cAdvisor's
		}
		for _, m := range family.GetMetric() {
			var labels []string
			foreign := false
			for _, l := range m.GetLabel() {
				labels = append(labels, fmt.Sprintf("%s=%q", l.GetName(), l.GetValue()))
				foreign = foreign || l.GetName() == "id" && l.GetValue() != "/" && !strings.HasPrefix(l.GetValue(), "/PARENT/kubepods")
			}
			if foreign {
				continue
			}
			slices.Sort(labels)
			key := name + "{" + strings.Join(labels, ",") + "}"
			f[key] = family.GetType().String()
			if gauge := m.GetGauge(); gauge != nil {
				f[key] = gauge.GetValue()
			}
		}
	}
	return err
}

// compare returns the differences that are not intended.
func compare(ours, theirs facts) (differences []string) {
	all := maps.Clone(ours)
	maps.Copy(all, theirs)
	for _, key := range slices.Sorted(maps.Keys(all)) {
		a, b := ours[key], theirs[key]
		kind := differs
		switch {
		case a == nil:
			kind = onlyUpstream
		case b == nil:
			kind = onlyHoldfast
		case agree(key, a, b):
			continue
		}
		if !slices.ContainsFunc(intended, func(d difference) bool { return d.kind == kind && d.keys.MatchString(key) }) {
			differences = append(differences, fmt.Sprintf("%s: Holdfast has %v, upstream %v", key, a, b))
		}
	}
	return differences
}

// agree reports whether two values are equal within the tolerance of their key.
func agree(key string, a, b any) bool {
	x, isNumber := a.(float64)
	y, bothNumbers := b.(float64)
	for _, t := range tolerances {
		if t.keys.MatchString(key) {
			return isNumber == bothNumbers && math.Abs(x-y) <= t.absolute+t.relative*max(x, y)
		}
	}
	return a == b
}
