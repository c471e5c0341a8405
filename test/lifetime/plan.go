package lifetime

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// A step is something that an operator does, or that happens to the host.
type step struct {
	name   string
	weight int
	traits traits
	// args returns the arguments with which the step is possible now; a step without an argument
	// has the single one "".
	args func(*model) []string
	// do changes the model, and returns shell commands for the host.
	do func(m *model, arg string) []string
}

type traits int

const (
	// routine steps work on a released binary, and so may precede an upgrade.
	routine traits = 1 << iota
	// recent steps need a feature that 0.2.0 lacks.
	recent
	// repair steps end an accident, and are never left out of a plan's selection.
	repair
	// data steps copy, replace or endanger the data of claims. Some plans concentrate on them.
	data
)

// possible returns the arguments with which s is possible in m.
func (s step) possible(m *model) []string {
	if m.released() && s.traits&routine == 0 {
		return nil
	}
	if s.traits&recent != 0 && !m.hasRecentFeatures() {
		return nil
	}
	return s.args(m)
}

// A call is a step with its argument, as in "remove:db".
type call string

// apply performs c on the model and returns its commands. ok is false if c is impossible now, as
// happens when a plan is shortened.
func (c call) apply(m *model) (commands []string, ok bool) {
	name, arg, _ := strings.Cut(string(c), ":")
	for _, s := range steps() {
		if s.name == name && slices.Contains(s.possible(m), arg) {
			m.last = effects{}
			return s.do(m, arg), true
		}
	}
	return nil, false
}

// A plan is a sequence of calls. The first installs the node.
type plan []call

// omissions returns the steps and applications that a plan leaves out. With fewer of them, the same
// two are more likely to meet.
func omissions(r *rand.Rand) map[string]bool {
	switch r.IntN(5) {
	case 0:
		return allButOneClass(r)
	case 1, 2:
		return allButData(r)
	default:
		return randomHalf(r)
	}
}

// randomHalf leaves out half of the steps and most applications.
func randomHalf(r *rand.Rand) map[string]bool {
	omitted := map[string]bool{}
	for _, s := range steps() {
		omitted[s.name] = r.IntN(2) == 0 && s.traits&repair == 0
	}
	var withClaim []string
	for _, a := range apps() {
		omitted[a.name] = r.IntN(3) > 0
		if a.class != "" {
			withClaim = append(withClaim, a.name)
		}
	}
	omitted[withClaim[r.IntN(len(withClaim))]] = false
	return omitted
}

// allButOneClass has applications compete for the volumes of one class.
func allButOneClass(r *rand.Rand) map[string]bool {
	omitted := map[string]bool{}
	class := []string{classDirectory, classDisk}[r.IntN(2)]
	for _, a := range apps() {
		omitted[a.name] = a.class != class
	}
	for _, s := range steps() {
		omitted[s.name] = s.traits&repair == 0 && r.IntN(4) > 0
	}
	for _, name := range []string{"backup", "delete-claim", "restore"} {
		omitted[name] = false
	}
	return omitted
}

// allButData concentrates on the data steps, and on the applications of the data disks.
func allButData(r *rand.Rand) map[string]bool {
	omitted := map[string]bool{}
	for _, s := range steps() {
		omitted[s.name] = s.traits&(data|repair) == 0 && r.IntN(6) > 0
	}
	for _, a := range apps() {
		if a.dataDisk() != "" {
			omitted[a.name] = r.IntN(4) == 0
		} else {
			omitted[a.name] = r.IntN(5) > 0
		}
	}
	return omitted
}

// newPlan returns the installation and then n random steps.
func newPlan(seed uint64, n int, noFeature bool) plan {
	r := rand.New(rand.NewPCG(seed, 0))
	omitted := omissions(r)
	m := newModel()
	m.noFeature = noFeature
	var p plan
	add := func(c call) {
		if _, ok := c.apply(m); ok {
			p = append(p, c)
		}
	}
	if r.IntN(4) == 0 && !noFeature {
		releases := []version{v020, v030}
		add(call("install:" + releases[r.IntN(len(releases))]))
	} else {
		add("install:current")
	}
	if !omitted["webhook"] {
		add("webhook")
	}
	for _, a := range apps() {
		if !omitted[a.name] && r.IntN(3) > 0 {
			add(call("add:" + a.name))
		}
	}
	for end := len(p) + n; len(p) < end; {
		var candidates []call
		for _, s := range steps() {
			args := slices.DeleteFunc(s.possible(m), func(arg string) bool {
				name, _, _ := strings.Cut(arg, ":")
				return omitted[name]
			})
			if omitted[s.name] || len(args) == 0 {
				continue
			}
			c := strings.TrimSuffix(s.name+":"+args[r.IntN(len(args))], ":")
			candidates = append(candidates, slices.Repeat([]call{call(c)}, s.weight)...)
		}
		add(candidates[r.IntN(len(candidates))])
	}
	return p
}

// parsePlan is the inverse of String.
func parsePlan(text string) (plan, error) {
	var p plan
	m := newModel()
	for word := range strings.FieldsSeq(text) {
		if _, ok := call(word).apply(m); !ok {
			return nil, fmt.Errorf("step %d, %q, is unknown or impossible there", len(p), word)
		}
		p = append(p, call(word))
	}
	return p, nil
}

func (p plan) String() string {
	words := make([]string, len(p))
	for i, c := range p {
		words[i] = string(c)
	}
	return strings.Join(words, " ")
}

// without returns p without the calls from i to j, and without those that become impossible.
func (p plan) without(i, j int) plan {
	m := newModel()
	return slices.DeleteFunc(slices.Concat(p[:i], p[j:]), func(c call) bool {
		_, ok := c.apply(m)
		return !ok
	})
}

// shorten removes calls from a failing plan for as long as it still fails.
func (p plan) shorten(fails func(plan) bool) plan {
	for size := len(p) / 2; size > 0; size /= 2 {
		for i := 1; i < len(p); {
			if shorter := p.without(i, min(i+size, len(p))); fails(shorter) {
				p = shorter
			} else {
				i += size
			}
		}
	}
	return p
}
