package nodeclient

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/holdfast-dev/holdfast/internal/kube/resourcemetrics"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

const (
	// maxObjectBytes limits the node, or one pod, in a Summary. Only one is decoded at a time.
	maxObjectBytes = 512 << 10
	// maxElements is like maxItems, but also counts ignored elements such as volumes without a
	// claim.
	maxElements = 5 * maxItems
)

var errObjectTooLarge = fixedLimit("the Summary of the node, or of one pod, is larger than %d KiB", maxObjectBytes>>10)

// The types below are the parts of k8s.io/kubelet/pkg/apis/stats/v1alpha1 that are used.
// Decoding the rest, with its many timestamps, would be most of the work.
type (
	objectRef struct {
		Namespace string `json:"namespace"`
		Name      string `json:"name"`
	}

	usageStats struct {
		Name      string    `json:"name"`
		StartTime time.Time `json:"startTime"`
		CPU       struct {
			Time                 time.Time `json:"time"`
			UsageCoreNanoSeconds uint64    `json:"usageCoreNanoSeconds"`
		} `json:"cpu"`
		Memory struct {
			WorkingSetBytes uint64 `json:"workingSetBytes"`
		} `json:"memory"`
		Swap struct {
			SwapUsageBytes *uint64 `json:"swapUsageBytes"`
		} `json:"swap"`
	}
	podUsageStats struct {
		PodRef     objectRef        `json:"podRef"`
		Containers list[usageStats] `json:"containers"`
	}
)

// A list is an array of at most maxItems elements. The limit matters because the three bytes of "{}," decode
// to an element of a hundred bytes.
type list[T any] []T

func (l *list[T]) UnmarshalJSONFrom(decoder *jsontext.Decoder) error {
	return readArray(decoder, func(element *T) error {
		*l = append(*l, *element)
		if len(*l) > maxItems {
			return tooManyItems()
		}
		return nil
	})
}

// readSummary decodes a Summary's node into node, and calls each for every pod in turn.
func readSummary[Pod any](body io.Reader, node any, each func(*Pod) error) error {
	limited := &limitedReader{body, maxObjectBytes, errObjectTooLarge}
	// One invalid string must not fail the whole Summary, and detecting duplicates is slow.
	decoder := jsontext.NewDecoder(limited, jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	first, err := decoder.ReadToken()
	switch {
	case errors.Is(err, io.EOF):
		return failure(v1alpha1.EmptyBody, "the response is empty")
	case err != nil:
		return err
	case first.Kind() != '{':
		return errors.New("the response is not a JSON object")
	}

	for {
		limited.left = maxObjectBytes
		token, err := decoder.ReadToken()
		if err != nil || token.Kind() == '}' {
			return err
		}
		key := token.String()
		switch key {
		case "node":
			err = json.UnmarshalDecode(decoder, node)
		case "pods":
			err = readArray(decoder, func(pod *Pod) error {
				limited.left = maxObjectBytes
				return each(pod)
			})
		default:
			err = decoder.SkipValue()
		}
		if err != nil {
			return fmt.Errorf("read %q of the Summary: %w", key, err)
		}
	}
}

func readArray[T any](decoder *jsontext.Decoder, each func(*T) error) error {
	first, err := decoder.ReadToken()
	switch {
	case err != nil:
		return err
	case first.Kind() == 'n': // null has no elements.
		return nil
	case first.Kind() != '[':
		return errors.New("not an array")
	}

	for decoder.PeekKind() != ']' {
		var element T
		if err := json.UnmarshalDecode(decoder, &element); err != nil {
			return err
		}
		if err := each(&element); err != nil {
			return err
		}
	}
	_, err = decoder.ReadToken()
	return err
}

func (r objectRef) valid() bool { return validName(r.Namespace) && validName(r.Name) }

func readSummaryUsage(body io.Reader, b *reportBuilder) error {
	var (
		node     usageStats
		elements int
	)
	err := readSummary(body, &node, func(pod *podUsageStats) error {
		elements += 1 + len(pod.Containers)
		if elements > maxElements {
			return tooManyItems()
		}
		for i := range pod.Containers {
			c := &pod.Containers[i]
			s, err := b.container(store.ContainerRef{Namespace: pod.PodRef.Namespace, Pod: pod.PodRef.Name, Name: c.Name}, resourcemetrics.Fingerprint{})
			if errors.Is(err, errUnusable) {
				continue
			} else if err != nil {
				return err
			}
			// A pod that was recreated under its name may be listed twice.
			if sample := c.sample(b.now); sample.Start >= s.Start {
				*s = sample
			}
		}
		return nil
	})
	b.Node = node.sample(b.now)
	// The reported time may be the start of the kubelet, not of the node's counter.
	b.Node.Start = 0
	return err
}

func (u *usageStats) sample(now int64) store.Sample {
	return store.Sample{
		Counter: store.Counter{Time: cmp.Or(max(u.CPU.Time.UnixMilli(), 0), now), CPU: int64(u.CPU.UsageCoreNanoSeconds & math.MaxInt64)},
		Start:   max(u.StartTime.UnixMilli(), 0),
		Memory:  max(valueOrUnknown(&u.Memory.WorkingSetBytes), 0),
		Swap:    valueOrUnknown(u.Swap.SwapUsageBytes),
	}
}

func valueOrUnknown(n *uint64) int64 {
	if n == nil || *n > math.MaxInt64 {
		return store.Unknown
	}
	return int64(*n)
}
