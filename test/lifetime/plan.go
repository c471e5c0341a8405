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
	// repair steps end an accident, and are never left out of a plan's selection.
	repair
	// data steps copy, replace or endanger the data of claims. Some plans concentrate on them.
	data
	// change steps are changes that the owner makes on purpose, and that do not work.
	change
)

// possible returns the arguments with which s is possible in m.
func (s step) possible(m *model) []string {
	if m.released() && s.traits&routine == 0 {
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
	for _, s := range slices.Concat(steps(), neighbourSteps()) {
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

// allButChanges concentrates on bad changes, with a few applications and good edits between them.
func allButChanges(r *rand.Rand) map[string]bool {
	omitted := map[string]bool{}
	for _, s := range steps() {
		omitted[s.name] = s.traits&(change|repair) == 0
	}
	omitted["edit"] = false
	omitted["move"] = false
	omitted["down-up"] = true
	for _, a := range apps() {
		omitted[a.name] = true
	}
	for _, alternatives := range [][]string{{"web"}, {"notes", "legacy", "media", "chart"}, {"queue", "archive", "db"}} {
		omitted[alternatives[r.IntN(len(alternatives))]] = false
	}
	return omitted
}

// newPlan returns the installation and then n random steps.
func newPlan(seed uint64, n int) plan {
	r := rand.New(rand.NewPCG(seed, 0))
	p := &planner{rand: r, omitted: omissions(r), model: newModel()}
	if r.IntN(4) == 0 {
		p.install(lastRelease)
	} else {
		p.install(current)
	}
	for range n {
		p.addRandom()
	}
	return p.plan
}

// newChangePlan returns the installation and then n bad changes, each followed by its repair.
func newChangePlan(seed uint64, n int) plan {
	r := rand.New(rand.NewPCG(seed, 0))
	p := &planner{rand: r, omitted: allButChanges(r), model: newModel()}
	p.install(current)
	p.add("add:" + registryApp)
	p.add("use-latest")
	first := layouts()[seed%uint64(len(layouts()))]
	for _, a := range apps() {
		p.add(call("move:" + a.name + ":" + string(first)))
	}

	for n > 0 {
		if p.addRandom()&change != 0 {
			n--
		}
	}
	return p.plan
}

// A planner builds a plan.
type planner struct {
	rand    *rand.Rand
	omitted map[string]bool // steps and applications
	model   *model
	plan    plan
}

func (p *planner) add(c call) {
	if _, ok := c.apply(p.model); ok {
		p.plan = append(p.plan, c)
	}
}

func (p *planner) install(v version) {
	p.add(call("install:" + v))
	if !p.omitted["webhook"] {
		p.add("webhook")
	}
	for _, a := range apps() {
		if !p.omitted[a.name] && p.rand.IntN(3) > 0 {
			p.add(call("add:" + a.name))
		}
	}
}

// addRandom adds one of the steps that are possible, and returns its traits.
func (p *planner) addRandom() traits {
	type candidate struct {
		call   call
		traits traits
	}
	var candidates []candidate
	for _, s := range steps() {
		args := slices.DeleteFunc(s.possible(p.model), func(arg string) bool {
			name, _, _ := strings.Cut(arg, ":")
			return p.omitted[name]
		})
		if p.omitted[s.name] || len(args) == 0 {
			continue
		}
		c := strings.TrimSuffix(s.name+":"+args[p.rand.IntN(len(args))], ":")
		candidates = append(candidates, slices.Repeat([]candidate{{call(c), s.traits}}, s.weight)...)
	}
	chosen := candidates[p.rand.IntN(len(candidates))]
	p.add(chosen.call)
	return chosen.traits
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
