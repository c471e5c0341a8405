package eviction

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
)

// Settings contains the eviction* fields and mergeDefaultEvictionSettings of KubeletConfiguration. Map
// keys are signals; amounts are quantities or percentages of capacity.
type Settings struct {
	Hard              map[string]string // amounts; nil means DefaultHard, empty means none
	MergeDefaults     bool              // complete Hard with DefaultHard
	Soft              map[string]string // amounts
	SoftGracePeriod   map[string]string // durations for which a soft threshold must be crossed before eviction
	MinimumReclaim    map[string]string // amounts to reclaim beyond a threshold once it is crossed
	TransitionPeriod  time.Duration     // how long a condition persists after its thresholds clear; default 5m
	WatchMemory       bool              // kernelMemcgNotification: act on a memory threshold between rounds too
	PodsUnbounded     bool              // there is no memory limit on all pods together
	MaxPodGracePeriod int64             // maximum termination grace period at a soft threshold, in seconds; 0 means the minimum
}

// DefaultHard returns upstream's hard thresholds for Linux.
func DefaultHard() map[string]string {
	return map[string]string{
		string(MemoryAvailable): "100Mi", string(NodeFSAvailable): "10%", string(NodeFSInodesFree): "5%",
		string(ImageFSAvailable): "15%", string(ImageFSInodesFree): "5%",
	}
}

// DefaultTransitionPeriod is upstream's default for evictionPressureTransitionPeriod.
const DefaultTransitionPeriod = 5 * time.Minute

// EffectiveHard returns the hard thresholds after applying the defaults.
func (s Settings) EffectiveHard() map[string]string {
	if s.Hard != nil && !s.MergeDefaults {
		return s.Hard
	}
	all := DefaultHard()
	maps.Copy(all, s.Hard)
	return all
}

// A Policy is a validated set of eviction thresholds. Create one with Parse.
type Policy struct {
	thresholds       []threshold // most urgent signal first, hard before soft
	transitionPeriod time.Duration
	maxPodGrace      int64 // seconds
	watchMemory      bool
}

// A threshold is crossed when the available amount of a signal is below value.
type threshold struct {
	signal  Signal
	value   amount
	soft    bool
	grace   time.Duration // 0 for a hard threshold
	reclaim *amount       // minimum reclaim; nil if none
}

// An amount is an absolute quantity or a fraction of capacity.
type amount struct {
	quantity *resource.Quantity // if nil, fraction applies
	fraction float64
}

// of resolves the amount against a capacity.
func (a amount) of(capacity int64) int64 {
	if a.quantity != nil {
		return a.quantity.Value()
	}
	return int64(float64(capacity) * a.fraction)
}

// DefaultPolicy returns the policy for empty Settings.
func DefaultPolicy() Policy {
	p, err := Parse(Settings{})
	if err != nil {
		panic(err) // unreachable: the defaults are valid
	}
	return p
}

// Parse validates settings and returns their Policy. The error lists every problem, each as a
// [fielderror.Error].
func Parse(s Settings) (Policy, error) {
	p := Policy{transitionPeriod: s.TransitionPeriod, maxPodGrace: s.MaxPodGracePeriod, watchMemory: s.WatchMemory}
	if p.transitionPeriod == 0 {
		p.transitionPeriod = DefaultTransitionPeriod
	}
	var errs []error
	if p.transitionPeriod < 0 {
		errs = append(errs, fielderror.Clausef("evictionPressureTransitionPeriod", "%v must not be negative", s.TransitionPeriod))
	}
	if p.maxPodGrace < 0 {
		errs = append(errs, fielderror.Clausef("evictionMaxPodGracePeriod", "%d must not be negative", s.MaxPodGracePeriod))
	}

	p.thresholds = thresholds("evictionHard", s.EffectiveHard(), &errs)
	soft := thresholds("evictionSoft", s.Soft, &errs)
	setGrace(soft, s, &errs)
	p.thresholds = append(p.thresholds, soft...)
	setReclaim(p.thresholds, s.MinimumReclaim, &errs)
	if !s.PodsUnbounded {
		p.thresholds = withAllocatable(p.thresholds)
	}

	slices.SortStableFunc(p.thresholds, func(a, b threshold) int { return a.signal.urgency() - b.signal.urgency() })
	if err := errors.Join(errs...); err != nil {
		return Policy{}, err
	}
	return p, nil
}

// thresholds parses amounts by signal. As upstream, 0% and 100% disable a threshold.
func thresholds(field string, amountBySignal map[string]string, errs *[]error) []threshold {
	var all []threshold
	for _, name := range slices.Sorted(maps.Keys(amountBySignal)) {
		value, err := parseThreshold(name, amountBySignal[name])
		if err != nil {
			*errs = append(*errs, fielderror.Errorf(field, "%w", err))
		} else if value != nil {
			all = append(all, threshold{signal: Signal(name), value: *value})
		}
	}
	return all
}

// setGrace marks thresholds as soft and sets their grace periods. It appends any problems to errs.
func setGrace(soft []threshold, s Settings, errs *[]error) {
	const field = "evictionSoftGracePeriod"
	for _, name := range slices.Sorted(maps.Keys(s.SoftGracePeriod)) {
		if err := checkSignal(name); err != nil {
			*errs = append(*errs, fielderror.Errorf(field, "%w", err))
		} else if _, ok := s.Soft[name]; !ok {
			*errs = append(*errs, fielderror.Errorf(field, "evictionSoft has no threshold for %s", name))
		}
	}

	for i := range soft {
		t := &soft[i]
		t.soft = true
		text, ok := s.SoftGracePeriod[string(t.signal)]
		if !ok {
			*errs = append(*errs, fielderror.Errorf(field, "the soft threshold of %s needs a grace period here, such as 2m", t.signal))
			continue
		}
		grace, err := time.ParseDuration(text)
		if err != nil || grace < 0 {
			*errs = append(*errs, fielderror.Errorf(field, "%s: %q is not a valid duration, such as 2m", t.signal, text))
		}
		t.grace = grace
	}
}

// setReclaim sets the minimum reclaim of thresholds. It appends any problems to errs.
func setReclaim(all []threshold, amountBySignal map[string]string, errs *[]error) {
	const field = "evictionMinimumReclaim"
	for _, name := range slices.Sorted(maps.Keys(amountBySignal)) {
		value, err := parseReclaim(name, amountBySignal[name])
		if err != nil {
			*errs = append(*errs, fielderror.Errorf(field, "%w", err))
			continue
		}
		found := false
		for i := range all {
			if all[i].signal == Signal(name) {
				all[i].reclaim = &value
				found = true
			}
		}
		if !found {
			*errs = append(*errs, fielderror.Errorf(field, "there is no threshold for %s, so the setting has no effect", name))
		}
	}
}

// withAllocatable copies the hard memory.available thresholds to allocatableMemory.available, as
// upstream does when it enforces node allocatable.
func withAllocatable(all []threshold) []threshold {
	for _, t := range all {
		if t.signal == MemoryAvailable && !t.soft {
			t.signal = AllocatableMemoryAvailable
			all = append(all, t)
		}
	}
	return all
}

func checkSignal(name string) error {
	if slices.Contains(signals, Signal(name)) {
		return nil
	}
	var known []string
	for _, s := range signals {
		known = append(known, string(s))
	}
	return fmt.Errorf("unsupported eviction signal %q (supported: %s)", name, strings.Join(known, ", "))
}

// parseThreshold returns the amount of a threshold, or nil if it is disabled.
func parseThreshold(name, text string) (*amount, error) {
	if err := checkSignal(name); err != nil {
		return nil, err
	}
	if text == "0%" || text == "100%" {
		return nil, nil
	}
	value, err := parseAmount(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}

	inRange := value.fraction >= 0 && value.fraction <= 1
	switch {
	case value.quantity != nil && value.quantity.Sign() <= 0:
		return nil, fmt.Errorf("%s: %q must be positive; to disable the threshold, use 0%%", name, text)
	case value.quantity == nil && !inRange:
		return nil, fmt.Errorf("%s: %q is not a percentage from 0%% to 100%%", name, text)
	}
	return &value, nil
}

func parseReclaim(name, text string) (amount, error) {
	if err := checkSignal(name); err != nil {
		return amount{}, err
	}
	value, err := parseAmount(text)
	if err != nil {
		return amount{}, fmt.Errorf("%s: %w", name, err)
	}

	inRange := value.fraction > 0 && value.fraction <= 1
	switch {
	case value.quantity != nil && value.quantity.Sign() < 0:
		return amount{}, fmt.Errorf("%s: %q must not be negative", name, text)
	case value.quantity == nil && !inRange:
		return amount{}, fmt.Errorf("%s: %q must be more than 0%% and at most 100%%", name, text)
	}
	return value, nil
}

func parseAmount(text string) (amount, error) {
	if number, ok := strings.CutSuffix(text, "%"); ok {
		percent, err := strconv.ParseFloat(number, 32)
		if err != nil || math.IsNaN(percent) {
			return amount{}, fmt.Errorf("%q is not a percentage, such as 10%%", text)
		}
		return amount{fraction: percent / 100}, nil
	}
	quantity, err := resource.ParseQuantity(text)
	if err != nil {
		return amount{}, fmt.Errorf("%q is not a quantity, such as 100Mi, or a percentage, such as 10%%", text)
	}
	return amount{quantity: &quantity}, nil
}

// Reservation returns the memory and storage to subtract from the node's allocatable resources, so
// that pod requests alone cannot cross a hard threshold.
func (p Policy) Reservation(capacity v1.ResourceList) v1.ResourceList {
	reserved := v1.ResourceList{}
	for _, t := range p.thresholds {
		if t.soft {
			continue
		}
		if t.signal == MemoryAvailable || t.signal == NodeFSAvailable {
			name := t.signal.resource()
			total := capacity[name]
			bytes := t.value.of(total.Value())
			reserved[name] = *resource.NewQuantity(bytes, resource.BinarySI)
		}
	}
	return reserved
}
