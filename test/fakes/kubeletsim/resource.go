package kubeletsim

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"time"

	"k8s.io/component-base/metrics"
)

// A series is one line of /metrics/resource.
type series struct {
	name    string
	labels  []string // values for a suffix of the labels container, pod, namespace
	value   float64  // of a gauge
	cores   float64  // the slope of a counter
	untimed bool
}

func (s *series) at(i instant) float64 {
	return s.value + float64(int64(s.cores*float64(i.run)))/1e9
}

func seriesOf(pods []Pod, started time.Time) []series {
	var all []series
	start := float64(started.Unix()) + 0.0001234 // a real one has 17 digits to parse
	usage := func(level string, cores, memory, swap float64, labels ...string) {
		all = append(all,
			series{name: level + "_cpu_usage_seconds_total", labels: labels, cores: cores},
			series{name: level + "_memory_working_set_bytes", labels: labels, value: memory},
			series{name: level + "_swap_usage_bytes", labels: labels, value: swap})
	}
	usage("node", NodeCores, NodeMemory, NodeSwap)
	for _, p := range pods {
		n := float64(len(p.Containers))
		usage("pod", n*ContainerCores, n*ContainerMemory, n*ContainerSwap, p.Name, p.Namespace)
		for _, c := range p.Containers {
			labels := []string{c, p.Name, p.Namespace}
			usage("container", ContainerCores, ContainerMemory, ContainerSwap, labels...)
			all = append(all,
				series{name: "container_start_time_seconds", labels: labels, value: start, untimed: true},
				series{name: "container_swap_limit_bytes", labels: labels, value: 2 * ContainerSwap})
		}
	}
	return append(all, series{name: "resource_scrape_error", untimed: true}, series{name: "scrape_error", untimed: true})
}

type collector struct {
	metrics.BaseStableCollector
	descs  map[string]*metrics.Desc
	series []series
	value  func(index int) float64
	clock  time.Time
}

func (c *collector) DescribeWithStability(out chan<- *metrics.Desc) {
	for _, d := range c.descs {
		out <- d
	}
}

func (c *collector) CollectWithStability(out chan<- metrics.Metric) {
	for i, s := range c.series {
		kind := metrics.GaugeValue
		if strings.HasSuffix(s.name, "_total") {
			kind = metrics.CounterValue
		}
		m := metrics.NewLazyConstMetric(c.descs[s.name], kind, c.value(i), s.labels...)
		if !s.untimed {
			m = metrics.NewLazyMetricWithTimestamp(c.clock, m)
		}
		out <- m
	}
}

// encode renders the series with the registry and the handler that the upstream kubelet uses.
func encode(all []series, clock time.Time, value func(index int) float64) *httptest.ResponseRecorder {
	c := &collector{descs: map[string]*metrics.Desc{}, series: all, value: value, clock: clock}
	labels := []string{"container", "pod", "namespace"}
	for _, s := range all {
		if c.descs[s.name] == nil {
			c.descs[s.name] = metrics.NewDesc(s.name, "Simulated "+s.name, labels[len(labels)-len(s.labels):], nil, metrics.STABLE, "")
		}
	}
	registry := metrics.NewKubeRegistry()
	registry.CustomMustRegister(c)
	resp := httptest.NewRecorder()
	metrics.HandlerFor(registry, metrics.HandlerOpts{}).ServeHTTP(resp, &http.Request{URL: &url.URL{}})
	return resp
}

// A template is the encoder's output with placeholders for the values. Encoding every response from
// scratch would take CPU from the server under measurement.
type template struct {
	contentType string
	holes       []hole
}

type hole struct {
	before string
	series *series
}

func newTemplate(all []series) (*template, error) {
	resp := encode(all, time.Now(), func(index int) float64 { return float64(index) })
	t := &template{contentType: resp.Header().Get("Content-Type"), holes: make([]hole, 0, len(all))}
	var comments strings.Builder
	for line := range strings.Lines(resp.Body.String()) {
		if line[0] == '#' {
			comments.WriteString(line)
			continue
		}
		fields := strings.Fields(line)
		index, err := strconv.Atoi(fields[1])
		if err != nil {
			return nil, err
		}
		t.holes = append(t.holes, hole{comments.String() + fields[0], &all[index]})
		comments.Reset()
	}
	return t, nil
}

func (t *template) render(dst []byte, at instant) []byte {
	stamp := " " + strconv.FormatInt(at.clock.UnixMilli(), 10)
	for _, h := range t.holes {
		dst = strconv.AppendFloat(append(append(dst, h.before...), ' '), h.series.at(at), 'g', -1, 64)
		if !h.series.untimed {
			dst = append(dst, stamp...)
		}
		dst = append(dst, '\n')
	}
	return dst
}
