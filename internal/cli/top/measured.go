package top

import (
	"bytes"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// measuredSeries is the metric of Holdfast's kubelet with one sample per volume. Its labels say how
// the volume was measured, and its value is 1 if the stats are stale.
const measuredSeries = "holdfast_volume_stale"

type volumeKey struct{ namespace, pod, volume string }

// A measurement describes how a volume was measured.
type measurement struct {
	kind, method string
	stale        bool
}

// parseMeasured extracts measuredSeries from a kubelet's /metrics, without parsing the other lines.
// Malformed input yields no entries.
func parseMeasured(metrics []byte) map[volumeKey]measurement {
	var own bytes.Buffer
	for line := range bytes.Lines(metrics) {
		if bytes.HasPrefix(line, []byte(measuredSeries+"{")) {
			own.Write(line)
		}
	}

	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(&own)
	if err != nil {
		return nil
	}

	all := map[volumeKey]measurement{}
	for _, m := range families[measuredSeries].GetMetric() {
		labels := map[string]string{}
		for _, l := range m.GetLabel() {
			labels[l.GetName()] = l.GetValue()
		}
		all[volumeKey{labels["namespace"], labels["pod"], labels["volume"]}] = measurement{
			kind: labels["source"], method: labels["method"], stale: m.GetUntyped().GetValue() != 0,
		}
	}
	return all
}
