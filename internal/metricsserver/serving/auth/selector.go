package auth

import (
	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
)

// Reviews carry parsed selectors, so that the authorizer cannot read one differently than this
// server does. What a review cannot express is left out, which only asks for broader access.

func labelSelector(text string) *authorizationv1.LabelSelectorAttributes {
	parsed, err := labels.ParseToRequirements(text)
	if err != nil {
		return nil
	}
	var all []metav1.LabelSelectorRequirement
	for _, r := range parsed {
		var operator metav1.LabelSelectorOperator
		switch r.Operator() {
		case selection.Equals, selection.DoubleEquals, selection.In:
			operator = metav1.LabelSelectorOpIn
		case selection.NotEquals, selection.NotIn:
			operator = metav1.LabelSelectorOpNotIn
		case selection.Exists:
			operator = metav1.LabelSelectorOpExists
		case selection.DoesNotExist:
			operator = metav1.LabelSelectorOpDoesNotExist
		default:
			continue
		}
		all = append(all, metav1.LabelSelectorRequirement{Key: r.Key(), Operator: operator, Values: r.ValuesUnsorted()})
	}

	if len(all) == 0 {
		return nil
	}
	return &authorizationv1.LabelSelectorAttributes{Requirements: all}
}

func fieldSelector(text string) *authorizationv1.FieldSelectorAttributes {
	parsed, err := fields.ParseSelector(text)
	if err != nil || parsed.Empty() {
		return nil
	}
	var all []metav1.FieldSelectorRequirement
	for _, r := range parsed.Requirements() {
		operator := metav1.FieldSelectorOpIn
		if r.Operator == selection.NotEquals { // the only other operator
			operator = metav1.FieldSelectorOpNotIn
		}
		all = append(all, metav1.FieldSelectorRequirement{Key: r.Field, Operator: operator, Values: []string{r.Value}})
	}
	return &authorizationv1.FieldSelectorAttributes{Requirements: all}
}
