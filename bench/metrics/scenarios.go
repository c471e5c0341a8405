package main

import (
	"fmt"
	"slices"
)

// scenarios returns the cases that the flags select. The first is the base of all ratios.
func scenarios(o *options) ([]*scenario, error) {
	all := []*scenario{
		{name: "upstream", program: o.upstream, upstream: true},
		{name: "default", program: o.holdfast},
		{name: "metadata", program: o.holdfast, flags: []string{"--pod-metadata-only"}},
		{name: "reader", program: o.holdfast, reader: true},
		{name: "gitops", program: o.holdfast, follower: true},
		{name: "filter", program: o.holdfast, kubelets: filteringKubelets},
		{name: "compact", program: o.holdfast, kubelets: holdfastKubelets},
	}
	if o.baseline != "" {
		all = append(all,
			&scenario{name: "baseline", program: o.baseline, baseline: true},
			&scenario{name: "baseline-reader", program: o.baseline, baseline: true, reader: true})
	}

	for _, name := range o.cases {
		if !slices.ContainsFunc(all, func(s *scenario) bool { return s.name == name }) {
			return nil, fmt.Errorf("-cases: there is no case %q; see -help", name)
		}
	}
	return slices.DeleteFunc(all, func(s *scenario) bool { return !slices.Contains(o.cases, s.name) }), nil
}
