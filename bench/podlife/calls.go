package podlife

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// get requests a path of the agent's API through the API server.
func (n Node) get(ctx context.Context, path string) ([]byte, error) {
	data, err := n.Client.CoreV1().RESTClient().Get().AbsPath("/api/v1/nodes", n.Name, "proxy", path).DoRaw(ctx)
	if err != nil {
		return nil, fmt.Errorf("get /%s of node %s: %w", path, n.Name, err)
	}
	return data, nil
}

// runtimeCalls returns the agent's CRI calls since its start, by operation. Upstream's kubelet does not count
// its requests for stats.
func (n Node) runtimeCalls(ctx context.Context) (map[string]float64, error) {
	text, err := n.get(ctx, "metrics")
	if err != nil {
		return nil, err
	}
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(bytes.NewReader(text))
	if err != nil {
		return nil, fmt.Errorf("parse the metrics of node %s: %w", n.Name, err)
	}
	calls := map[string]float64{}
	for _, series := range families["kubelet_runtime_operations_total"].GetMetric() {
		for _, operation := range series.GetLabel() { // the only label
			calls[operation.GetValue()] = series.GetCounter().GetValue()
		}
	}
	return calls, nil
}

// callsPerPod formats the calls between two results of runtimeCalls.
func callsPerPod(before, after map[string]float64, pods int) string {
	var texts []string
	for _, operation := range slices.Sorted(maps.Keys(after)) {
		if calls := after[operation] - before[operation]; calls > 0 {
			texts = append(texts, fmt.Sprintf("%s %.2f", operation, calls/float64(pods)))
		}
	}
	return strings.Join(texts, ", ")
}
