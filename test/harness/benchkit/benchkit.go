// Package benchkit compares hand-written encoders and decoders with the libraries that they replace.
package benchkit

import (
	"bytes"
	"io"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// Run runs op as a sub-benchmark, and also reports its allocations and the CPU time of the process. That time includes
// the garbage collector, and depends less on the host's other work than the elapsed time does.
func Run(b *testing.B, name string, op func() error) {
	b.Helper()
	b.Run(name, func(b *testing.B) {
		b.ReportAllocs()
		before := cpuTime(b)
		for b.Loop() {
			if err := op(); err != nil {
				b.Fatal(err)
			}
		}
		b.ReportMetric(float64(cpuTime(b)-before)/float64(b.N), "cpu-ns/op")
	})
}

func cpuTime(b *testing.B) time.Duration {
	b.Helper()
	var usage syscall.Rusage
	testkit.Must(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// Exporter returns a function that writes the series of a Prometheus text as an exporter with client_golang does:
// it collects constant metrics, and encodes them with expfmt.
func Exporter(b *testing.B, text []byte) func() error {
	b.Helper()
	parser := expfmt.NewTextParser(model.LegacyValidation)
	families, err := parser.TextToMetricFamilies(bytes.NewReader(text))
	testkit.Must(b, err)
	var all samples
	for _, family := range families {
		for _, metric := range family.GetMetric() {
			all = append(all, sampleOf(family, metric))
		}
	}
	registry := prometheus.NewRegistry()
	testkit.Must(b, registry.Register(all))

	return func() error {
		gathered, err := registry.Gather()
		if err != nil {
			return err
		}
		for _, family := range gathered {
			if _, err := expfmt.MetricFamilyToText(io.Discard, family); err != nil {
				return err
			}
		}
		return nil
	}
}

// A sample has the arguments of [prometheus.NewConstMetric], and a time.
type sample struct {
	desc   *prometheus.Desc
	value  float64
	labels []string
	at     time.Time
}

func sampleOf(family *dto.MetricFamily, metric *dto.Metric) sample {
	s := sample{value: metric.GetGauge().GetValue() + metric.GetCounter().GetValue(), at: time.UnixMilli(metric.GetTimestampMs())}
	var names []string
	for _, label := range metric.GetLabel() {
		names = append(names, label.GetName())
		s.labels = append(s.labels, label.GetValue())
	}
	s.desc = prometheus.NewDesc(family.GetName(), family.GetHelp(), names, nil)
	return s
}

// samples is an unchecked [prometheus.Collector].
type samples []sample

func (samples) Describe(chan<- *prometheus.Desc) {}

func (all samples) Collect(metrics chan<- prometheus.Metric) {
	for _, s := range all {
		metrics <- prometheus.NewMetricWithTimestamp(s.at, prometheus.MustNewConstMetric(s.desc, prometheus.GaugeValue, s.value, s.labels...))
	}
}
