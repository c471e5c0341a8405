package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
)

// The chart's layout, in pixels.
const (
	chartWidth, chartHeight                  = 720, 340
	plotLeft, plotRight, plotTop, plotBottom = 56.0, 490.0, 44.0, 292.0
	labelHeight                              = 18.0
)

// The chart has no background, so its colors have enough contrast on both white and black.
const textColor = "#768390"

var lineColors = map[string]string{"holdfast": "#2f81f7", "upstream": "#d1651b", noCollector: "#a88400", "podman": "#a463d6"}

// A label names a line at its end.
type label struct {
	x, y        float64
	color, text string
}

// chart returns an SVG line chart of each contender's memory by number of pods.
func (r *results) chart() string {
	peak := 1.0
	for _, c := range r.Contenders {
		for _, s := range c.Samples {
			peak = max(peak, mib(s.total().Memory))
		}
	}
	step := axisStep(peak)
	top := math.Ceil(peak/step) * step
	x := func(pods int) float64 {
		return plotLeft + (plotRight-plotLeft)*float64(pods)/float64(max(1, slices.Max(r.Method.Sizes)))
	}
	y := func(memory float64) float64 { return plotBottom - (plotBottom-plotTop)*memory/top }

	var b strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	line(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %[1]d %[2]d" font-family="sans-serif" font-size="13" fill=%q>`,
		chartWidth, chartHeight, textColor)
	line(`<text x="8" y="20" font-size="15" font-weight="bold">Anonymous memory of the node in MiB, without the pods' own processes</text>`)
	for v := 0.0; v <= top; v += step {
		line(`<path d="M%.0f %.1fH%.0f" stroke=%q stroke-opacity="0.3"/>`, plotLeft, y(v), plotRight, textColor)
		line(`<text x="%.0f" y="%.1f" text-anchor="end">%.0f</text>`, plotLeft-10, y(v)+4, v)
	}
	for _, pods := range r.Method.Sizes {
		line(`<text x="%.1f" y="%.0f" text-anchor="middle">%d</text>`, x(pods), plotBottom+20, pods)
	}
	line(`<text x="%.0f" y="%.0f" text-anchor="middle">pods</text>`, (plotLeft+plotRight)/2, plotBottom+40)

	var labels []label
	for _, c := range r.Contenders {
		var points []string
		end := label{color: lineColors[c.Name]}
		for _, s := range c.Samples {
			memory := mib(s.total().Memory)
			end.x, end.y, end.text = x(s.Pods), y(memory), titles[c.Name]+" "+number(memory)
			points = append(points, fmt.Sprintf("%.1f,%.1f", end.x, end.y))
			line(`<circle cx="%.1f" cy="%.1f" r="3.5" fill=%q/>`, end.x, end.y, end.color)
		}
		if len(points) > 0 {
			line(`<polyline points=%q fill="none" stroke=%q stroke-width="2.5"/>`, strings.Join(points, " "), end.color)
			labels = append(labels, end)
		}
	}
	separate(labels)
	for _, l := range labels {
		line(`<text x="%.1f" y="%.1f" font-size="14" font-weight="bold" fill=%q>%s</text>`, l.x+10, l.y+5, l.color, l.text)
	}
	line(`</svg>`)
	return b.String()
}

// axisStep returns the smallest of 1, 2, 5, 10, 20, … that reaches peak in at most six steps.
func axisStep(peak float64) float64 {
	for magnitude := 1.0; ; magnitude *= 10 {
		for _, factor := range []float64{1, 2, 5} {
			if step := factor * magnitude; 6*step >= peak {
				return step
			}
		}
	}
}

// separate sorts labels from the bottom up, and raises those that would overlap.
func separate(labels []label) {
	slices.SortStableFunc(labels, func(a, b label) int { return cmp.Compare(b.y, a.y) })
	for i := 1; i < len(labels); i++ {
		labels[i].y = min(labels[i].y, labels[i-1].y-labelHeight)
	}
}
