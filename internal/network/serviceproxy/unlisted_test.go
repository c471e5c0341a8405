package serviceproxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"

	"github.com/holdfast-dev/holdfast/internal/kube/portlist"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestUncheckedPortsAreServedOnceListed(t *testing.T) {
	const everywhere = "203.0.113.1:80 :30080 :80"
	for _, tc := range []struct{ level, listed, record, served, problems string }{
		{"baseline", "", "", everywhere, ""},
		{"baseline", "", "none", everywhere, ""},
		{"baseline", "", "8/TCP,180/TCP", everywhere, ""},
		{"privileged", "", "all", everywhere, ""},
		{"baseline", "", "all", "", "spec.externalIPs spec.ports"},
		{"baseline", "80", "all", ":80", "spec.externalIPs"},
		{"baseline", "80,30080", "all", ":30080 :80", "spec.externalIPs"},
		{"baseline", "", "80/TCP", ":30080", "spec.ports"},
		{"baseline", "80", "80/TCP", everywhere, ""},
		{"baseline", "", "80/TCP/nodePort", "203.0.113.1:80 :80", ""},
		{"baseline", "", "loadBalancerIP", "203.0.113.1:80 :30080", "spec.ports"},
	} {
		namespaces := informers.NewSharedInformerFactory(nil, 0).Core().V1().Namespaces()
		testkit.Must(t, namespaces.Informer().GetStore().Add(&v1.Namespace{ObjectMeta: metav1.ObjectMeta{
			Name: "ns", Labels: map[string]string{"pod-security.kubernetes.io/enforce": tc.level}, Annotations: map[string]string{portlist.Annotation: tc.listed},
		}}))
		f := newFixtureWith(Config{Namespaces: namespaces})
		service := parseService(t, 1, fmt.Sprintf(`metadata: {annotations: {%s: %q}},
			spec: {externalIPs: [203.0.113.1], ports: [{protocol: TCP, port: 80, nodePort: 30080}]}`, portlist.UncheckedAnnotation, tc.record))
		service.Spec.ClusterIPs = []string{service.Spec.ClusterIP}
		f.set(nil, service)
		f.assign()

		var served, problems []string
		for _, b := range f.bindings {
			served = append(served, strings.TrimPrefix(fmt.Sprint(b.addr, ":", b.port), "invalid IP"))
		}
		for _, p := range f.unlistedProblems() {
			problems = append(problems, p.Field)
		}
		slices.Sort(served)
		slices.Sort(problems)
		if strings.Join(served, " ") != tc.served || strings.Join(problems, " ") != tc.problems {
			t.Errorf("%+v: got %q with the problems %q", tc, served, problems)
		}
	}
}
