package auditlog

import (
	_ "embed"
	"errors"
	"fmt"
	"os"

	utilerrors "k8s.io/apimachinery/pkg/util/errors"
	"k8s.io/apimachinery/pkg/util/json"
	"k8s.io/apimachinery/pkg/util/validation/field"
	auditv1 "k8s.io/apiserver/pkg/apis/audit/v1"
	"k8s.io/apiserver/pkg/audit"
	"k8s.io/apiserver/pkg/audit/policy"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

//go:embed policy.yaml
var defaultPolicy []byte

// LoadPolicy reads a Policy of audit.k8s.io/v1 from a file, or returns the default policy if file is "".
func LoadPolicy(file string) (audit.PolicyRuleEvaluator, error) {
	if file == "" {
		return parsePolicy(defaultPolicy)
	}
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	evaluator, err := parsePolicy(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return evaluator, nil
}

// IgnoredParts describes the parts of a valid policy file that have no effect, such as a second document, or
// a key in the wrong case, whose rule then matches more requests than intended.
func IgnoredParts(file string) []error {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil // LoadPolicy reports the error
	}
	_, problems := manifest.ReadSettings[auditv1.Policy]("", data)
	var ignored []error
	for _, p := range problems {
		if p.Reason == manifest.ReasonUnknownField || p.Reason == manifest.ReasonDuplicate {
			ignored = append(ignored, describe(p))
		}
	}
	return ignored
}

func parsePolicy(data []byte) (audit.PolicyRuleEvaluator, error) {
	text, err := textfile.DecodeConfig(data)
	if err != nil {
		return nil, err
	}
	normalized, err := normalize(text)
	if err != nil {
		return nil, explain(text, err)
	}
	p, err := policy.LoadPolicyFromBytes(normalized)
	if err != nil {
		return nil, explain(text, err)
	}
	return policy.NewPolicyRuleEvaluator(p), nil
}

// normalize returns a policy as JSON. It rejects a misspelled field, which upstream ignores although that widens
// the rule. It drops a key in the wrong case, which upstream would log and ignore, and [IgnoredParts] reports.
func normalize(text []byte) ([]byte, error) {
	var anyCase auditv1.Policy
	if err := yaml.UnmarshalStrict(text, &anyCase); err != nil {
		return nil, err
	}
	data, err := yaml.YAMLToJSON(text)
	if err != nil {
		return nil, err
	}
	exactCase := auditv1.Policy{TypeMeta: anyCase.TypeMeta}
	if err := json.Unmarshal(data, &exactCase); err != nil { // apimachinery's decoder is case-sensitive
		return nil, err
	}
	return json.Marshal(exactCase)
}

// explain replaces the error with which a library has rejected a policy by the first problem of the policy,
// with its line, field and remedy.
func explain(text []byte, err error) error {
	doc, problems := manifest.ReadConfidentialSettings[auditv1.Policy]("", text)
	switch {
	case len(problems) > 0:
		return describe(problems[0])
	case doc.APIVersion != auditv1.SchemeGroupVersion.String():
		return fmt.Errorf("line %d: apiVersion: want %s", doc.Line("apiVersion"), auditv1.SchemeGroupVersion)
	case doc.Kind != "Policy":
		return fmt.Errorf("line %d: kind: want Policy", doc.Line("kind"))
	}

	if all, ok := errors.AsType[utilerrors.Aggregate](err); ok {
		if invalid, ok := errors.AsType[*field.Error](all.Errors()[0]); ok {
			return fmt.Errorf("line %d: %w", doc.Line(invalid.Field), invalid)
		}
	}
	var written auditv1.Policy
	if yaml.Unmarshal(doc.Written, &written) == nil && len(written.Rules) == 0 {
		return fmt.Errorf(`line %d: rules: the policy has no rule; add one, such as "- level: Metadata"`, doc.Line("rules"))
	}
	return err
}

func describe(p manifest.Problem) error {
	return fmt.Errorf("line %d: %s", p.Line, manifest.Problem{Field: p.Field, Message: p.Message, Hint: p.Hint})
}
