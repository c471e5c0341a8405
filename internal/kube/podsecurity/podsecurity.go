// Package podsecurity decides whether the Pod Security admission of a standalone node would admit a pod.
//
// The API only warns of a template whose pods it would reject, and an account with "edit" can change the labels,
// annotations and managed fields of any object in its namespace. So the node acts on the host paths and the
// annotations of an object in the API only if [Policy.Admits] its pods. What the owner has supplied is read from the
// node's own records instead.
//
// A Policy is immutable, and does no I/O.
package podsecurity

import (
	"cmp"
	"fmt"
	"sync"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/pod-security-admission/api"
	"k8s.io/pod-security-admission/policy"
)

// IsLimited reports whether a namespace is one for limited users: its own label enforces "baseline" or more. The
// node's default level does not count, because it also applies to the namespaces of the owner's operators.
func IsLimited(namespace *corev1.Namespace) bool {
	level, hasLabel := namespace.Labels[api.EnforceLevelLabel]
	return hasLabel && level != string(api.LevelPrivileged)
}

// evaluator is created at its first use.
var evaluator = sync.OnceValues(func() (policy.Evaluator, error) { return policy.NewEvaluator(policy.DefaultChecks(), nil) })

// MeetsBaseline reports whether the level "baseline" admits the pods of a template.
func MeetsBaseline(template *corev1.PodTemplateSpec) bool {
	p, err := New(string(api.LevelBaseline), nil)
	return err == nil && p.Admits("", template)
}

// A Policy is the enforced level of each namespace.
type Policy struct {
	defaultLevel api.Level
	labels       map[string]map[string]string // by namespace
	evaluator    policy.Evaluator
}

// New returns the policy of a node. defaultLevel is its setting security.podSecurity, or "".
func New(defaultLevel string, namespaces []*corev1.Namespace) (*Policy, error) {
	checks, err := evaluator()
	if err != nil {
		return nil, fmt.Errorf("load the Pod Security checks: %w", err)
	}
	p := &Policy{defaultLevel: api.Level(defaultLevel), labels: map[string]map[string]string{}, evaluator: checks}
	for _, namespace := range namespaces {
		p.labels[namespace.Name] = namespace.Labels
	}
	return p, nil
}

// Admits reports whether a namespace admits the pods of a template.
func (p *Policy) Admits(namespace string, template *corev1.PodTemplateSpec) bool {
	return p.Violation(namespace, template) == ""
}

// Violation returns why a namespace rejects the pods of a template, or "". A namespace that enforces an older version of
// a level enforces the latest "baseline" too.
func (p *Policy) Violation(namespace string, template *corev1.PodTemplateSpec) string {
	levels := []api.LevelVersion{p.level(namespace)}
	if enforced := levels[0]; enforced.Level != api.LevelPrivileged && !enforced.Latest() {
		levels = append(levels, api.LevelVersion{Level: api.LevelBaseline, Version: api.LatestVersion()})
	}

	for _, level := range levels {
		if result := policy.AggregateCheckResults(p.evaluator.EvaluatePod(level, &template.ObjectMeta, &template.Spec)); !result.Allowed {
			return fmt.Sprintf("violates PodSecurity %q: %s", level.String(), result.ForbiddenDetail())
		}
	}
	return ""
}

// IsRestrictive reports whether any namespace rejects some pods.
func (p *Policy) IsRestrictive() bool {
	for namespace := range p.labels {
		if p.level(namespace).Level != api.LevelPrivileged {
			return true
		}
	}
	return false
}

// Level returns the level that is enforced in a namespace.
func (p *Policy) Level(namespace string) api.Level { return p.level(namespace).Level }

func (p *Policy) level(namespace string) api.LevelVersion {
	level := api.LevelVersion{Level: api.LevelPrivileged, Version: api.LatestVersion()}
	// A default level comes with this exemption, which even a label does not override.
	if p.defaultLevel != "" && namespace == metav1.NamespaceSystem {
		return level
	}
	level.Level = cmp.Or(p.defaultLevel, level.Level)
	// As in admission, an invalid label results in the strictest level.
	levels, _ := api.PolicyToEvaluate(p.labels[namespace], api.Policy{Enforce: level})
	return levels.Enforce
}
