// Package workload groups pods by the object that a user wrote, so that replicas, replacements and runs
// are accounted together. It reads only the pod, and relies on the names that upstream's controllers give to
// ReplicaSets and Jobs. It also finds the claims of a pod, and the pod template of a workload.
package workload

import (
	"regexp"
	"strings"
	"unicode"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
)

// A Key identifies a workload.
type Key struct{ Kind, Namespace, Name string }

func (k Key) String() string { return k.Kind + " " + k.Namespace + "/" + k.Name }

// IsValid reports whether a workload in the API could have the key. The API accepts any text in an owner reference.
func (k Key) IsValid() bool {
	return isName(k.Kind, validation.DNS1035LabelMaxLength) && isName(k.Name, validation.DNS1123SubdomainMaxLength)
}

// isName reports whether text has only the letters, digits, dots and dashes of a DNS name.
func isName(text string, maxLength int) bool {
	isForeign := func(r rune) bool {
		return r > unicode.MaxASCII || !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '.' && r != '-'
	}
	return text != "" && text[0] != '.' && len(text) <= maxLength && !strings.ContainsFunc(text, isForeign)
}

// cronRun matches the name of a CronJob's Job, which ends with the scheduled time in minutes since 1970.
var cronRun = regexp.MustCompile(`^(.+)-\d{8}$`)

// Of returns the workload of a pod. A static pod, or a pod without a controller that could exist, is its own workload.
func Of(pod *v1.Pod) Key {
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil && owner.Kind != "Node" {
		if key := ofController(pod, owner); key.IsValid() {
			return key
		}
	}
	return Key{"Pod", pod.Namespace, pod.Name}
}

func ofController(pod *v1.Pod, owner *metav1.OwnerReference) Key {
	switch owner.Kind {
	case "ReplicaSet":
		if name, ok := strings.CutSuffix(owner.Name, "-"+pod.Labels["pod-template-hash"]); ok {
			return Key{"Deployment", pod.Namespace, name}
		}
	case "Job":
		if match := cronRun.FindStringSubmatch(owner.Name); match != nil {
			return Key{"CronJob", pod.Namespace, match[1]}
		}
	}
	return Key{owner.Kind, pod.Namespace, owner.Name}
}
