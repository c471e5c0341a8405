package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/holdfast-dev/holdfast/bench/procfs"
)

// counts are the totals since the start of the agent and the dashboard. They are zero while the node is down.
type counts struct {
	requests float64
	written  int64
}

func readCounts(ctx context.Context) (c counts, _ error) {
	processes, err := servers()
	if err != nil || len(processes) == 0 {
		return counts{}, err
	}
	for _, p := range processes {
		written, err := procfs.Written(p.PID)
		if err != nil {
			return counts{}, err
		}
		c.written += written
	}

	metrics, err := get(ctx, proxyURL+"/metrics")
	if err != nil {
		return counts{}, err
	}
	c.requests, err = requestsIn(metrics)
	return c, err
}

// requestsIn returns the number of all requests in the metrics of an API server.
func requestsIn(metrics []byte) (sum float64, _ error) {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(bytes.NewReader(metrics))
	if err != nil {
		return 0, fmt.Errorf("parse the API's metrics: %w", err)
	}
	for _, series := range families["apiserver_request_total"].GetMetric() {
		sum += series.GetCounter().GetValue()
	}
	if sum == 0 {
		return 0, errors.New("the API's metrics count no request")
	}
	return sum, nil
}
