package advice

// MetricsServer is the warning for an attempt to install metrics-server.
const MetricsServer = `metrics-server is built into Holdfast, so "kubectl top" and autoscalers already work: do not install it`

// MetricsAPIService is the APIService that the chart and the manifest of metrics-server contain.
const MetricsAPIService = "v1beta1.metrics.k8s.io"
