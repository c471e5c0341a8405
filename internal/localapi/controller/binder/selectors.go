package binder

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// selectors has the parsed label selectors of objects that do not change. Parsing validates each key and
// value, which costs far more than a match, and a preemption matches each term with each pod many times.
type selectors map[*metav1.LabelSelector]labels.Selector

// parsedSelectors returns the selectors that snap shares with the snapshots that are derived from it.
func (snap *snapshot) parsedSelectors() selectors {
	if snap.selectors == nil {
		snap.selectors = selectors{}
	}
	return snap.selectors
}

// selects reports whether a selector matches a set of labels. An invalid selector matches nothing.
func (s selectors) selects(written *metav1.LabelSelector, set labels.Set) bool {
	selector, ok := s[written]
	if !ok {
		var err error
		if selector, err = metav1.LabelSelectorAsSelector(written); err != nil {
			selector = labels.Nothing()
		}
		s[written] = selector
	}
	return selector.Matches(set)
}
