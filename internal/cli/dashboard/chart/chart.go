// Package chart turns a series into the coordinates of an SVG area chart. It is pure, and writes no
// markup: the dashboard's templates do.
package chart

import (
	"math"
	"strconv"
	"strings"
)

// The size of the SVG viewBox. A page stretches it to any shape.
const (
	Width  = 600
	Height = 100
)

// headroom leaves space between the highest value and the chart's upper edge.
const headroom = 1.1

// A Scale maps buckets and values to coordinates. The value axis starts at zero.
type Scale struct {
	// Buckets is the number of values in the series. Each value covers one interval of time.
	Buckets int
	// Max is the value at the upper edge.
	Max int64
}

// NewScale returns a scale that fits the values of a series and the levels, such as limits, that are
// drawn with it. base is the ratio between successive units, 1000 or 1024. The scale's Max is a round
// number of such a unit, and at least floor.
func NewScale(values []*int64, base, floor int64, levels ...int64) Scale {
	var highest int64
	for _, v := range values {
		if v != nil {
			highest = max(highest, *v)
		}
	}
	for _, level := range levels {
		highest = max(highest, level)
	}
	return Scale{Buckets: len(values), Max: max(floor, roundUp(float64(highest)*headroom, float64(base)))}
}

// roundUp returns the first round number that is at least v.
func roundUp(v, base float64) int64 {
	for unit := 1.0; unit < math.MaxInt64/base; unit *= base {
		for _, decade := range []float64{1, 10, 100} {
			for _, step := range []float64{1, 2, 3, 4, 6, 8} {
				if round := unit * decade * step; round >= v {
					return int64(round)
				}
			}
		}
	}
	return math.MaxInt64
}

// X returns the position of a bucket's start. The last bucket ends at the right edge.
func (s Scale) X(bucket float64) float64 { return tenths(bucket * Width / float64(s.Buckets)) }

// Y returns the position of a value, clamped to the chart.
func (s Scale) Y(value int64) float64 {
	share := float64(value) / float64(s.Max)
	share = min(max(share, 0), 1)
	return tenths(Height - Height*share)
}

// Paths returns the SVG paths of a series' line and of the area below it. Both have a gap where a
// value is nil, so that nothing is drawn that was not measured.
func (s Scale) Paths(values []*int64) (line, area string) {
	var lines, areas strings.Builder
	for i := 0; i < len(values); i++ {
		if values[i] == nil {
			continue
		}
		start := s.X(float64(i))
		points := []string{point(start, s.Y(*values[i]))}
		for ; i < len(values) && values[i] != nil; i++ {
			points = append(points, point(s.X(float64(i)+0.5), s.Y(*values[i])))
		}
		end := s.X(float64(i))
		run := strings.Join(points, " ") + " " + point(end, s.Y(*values[i-1]))
		lines.WriteString("M" + run)
		areas.WriteString("M" + run + " " + point(end, Height) + " " + point(start, Height) + "Z")
	}
	return lines.String(), areas.String()
}

func point(x, y float64) string {
	return strconv.FormatFloat(x, 'f', -1, 64) + "," + strconv.FormatFloat(y, 'f', -1, 64)
}

func tenths(v float64) float64 { return math.Round(v*10) / 10 }
