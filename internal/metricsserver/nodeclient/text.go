package nodeclient

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"net/url"

	"github.com/holdfast-dev/holdfast/internal/kube/resourcemetrics"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

var (
	errUnusable = errors.New("a sample lacks its labels, or its value is out of range")
	errLongLine = fmt.Errorf("a line is longer than %d bytes", maxLineBytes)
)

// usedSeriesQuery selects the series that readText does not ignore. Upstream's kubelet applies it since
// Kubernetes 1.37, which spares both ends over a third of the lines. Other kubelets send all series.
var usedSeriesQuery = url.Values{"name[]": {
	resourcemetrics.ContainerCPU.String(),
	resourcemetrics.ContainerMemory.String(),
	resourcemetrics.ContainerStartTime.String(),
	resourcemetrics.ContainerSwap.String(),
	resourcemetrics.NodeCPU.String(),
	resourcemetrics.NodeMemory.String(),
	resourcemetrics.NodeSwap.String(),
	resourcemetrics.ResourceScrapeError.String(),
}}.Encode()

// readText reads Prometheus text. Invalid lines are counted and skipped.
func readText(body io.Reader, b *reportBuilder) error {
	buffer := b.text[:]
	var (
		decoder resourcemetrics.Decoder
		sample  resourcemetrics.Sample
		carried int // the bytes of an incomplete line at the start of buffer
		skipped int
		why     error // the reason that the last line was skipped
		// inLongLine is set while the rest of a line that exceeds the buffer is discarded.
		inLongLine bool
	)
	decoder.Ignore(resourcemetrics.ContainerSwapLimit, resourcemetrics.PodCPU, resourcemetrics.PodMemory, resourcemetrics.PodSwap)
	for ended := false; !ended; {
		n, err := body.Read(buffer[carried:])
		ended = errors.Is(err, io.EOF)
		if err != nil && !ended {
			return err
		}
		text := buffer[:carried+n]
		if inLongLine {
			end := bytes.IndexByte(text, '\n')
			if end < 0 {
				continue
			}
			text = text[end:]
			inLongLine = false
		}
		whole := len(text)
		if !ended {
			whole = bytes.LastIndexByte(text, '\n') + 1
		}
		decoder.Continue(text[:whole])
		for {
			// The roster predicts each line's container, which spares the decoder from parsing labels.
			decoder.Expect(b.roster.expected())
			if !decoder.Next(&sample) {
				break
			}
			if err := b.add(&sample); errors.Is(err, errUnusable) {
				skipped++
				why = err
			} else if err != nil {
				return err
			}
		}
		carried = copy(buffer, text[whole:])
		if carried == len(buffer) {
			carried = 0
			inLongLine = true
			skipped++
			why = errLongLine
		}
	}

	if lines := decoder.Invalid() + skipped; lines > 0 {
		b.warnSkipped(lines, cmp.Or(decoder.Err(), why))
	}
	return nil
}

func (b *reportBuilder) add(line *resourcemetrics.Sample) (err error) {
	var s *store.Sample
	switch line.Series {
	case resourcemetrics.ResourceScrapeError:
		b.scrapeError = line.Value != 0
		return nil
	case resourcemetrics.NodeCPU, resourcemetrics.NodeMemory, resourcemetrics.NodeSwap:
		s = &b.Node
	default:
		if line.Expected {
			s = b.expectedContainer()
			break
		}
		ref := store.ContainerRef{Namespace: string(line.Namespace), Pod: string(line.Pod), Name: string(line.Container)}
		s, err = b.container(ref, line.Labels)
		if err != nil {
			return err
		}
	}

	// A container that was just replaced may be listed twice. The newer lines win.
	at := cmp.Or(line.TimeMillis, b.now)
	older := s.Time != 0 && at < s.Time
	switch line.Series {
	case resourcemetrics.NodeCPU, resourcemetrics.ContainerCPU:
		if older {
			return nil
		}
		s.Time = at
		// A node of 400 busy cores passes 2^63 ns within a year. The wrap looks like a reset.
		nanoseconds := line.Value * 1e9
		if nanoseconds >= 1<<63 {
			nanoseconds = math.Mod(nanoseconds, 1<<63)
		}
		return assign(&s.CPU, nanoseconds)
	case resourcemetrics.NodeMemory, resourcemetrics.ContainerMemory:
		if older && s.Memory != store.Unknown {
			return nil
		}
		return assign(&s.Memory, line.Value)
	case resourcemetrics.ContainerStartTime:
		// The response does not say which instance the counter belongs to. Use the earlier start:
		// with the later one, the earlier instance's counter would look like a burst.
		start := max(line.Value, 0) * 1e3 // some kubelets report the year 1 for unknown
		if s.Start != 0 && (start == 0 || start > float64(s.Start)) {
			return nil
		}
		return assign(&s.Start, start)
	default:
		if older && s.Swap != store.Unknown {
			return nil
		}
		return assign(&s.Swap, line.Value)
	}
}

func assign(to *int64, value float64) error {
	if math.IsNaN(value) || value < 0 || value >= 1<<63 {
		return errUnusable
	}
	*to = int64(value)
	return nil
}
