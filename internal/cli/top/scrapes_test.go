package top

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

func TestPrintScrapes(t *testing.T) {
	now := time.Now()
	then, took := now.Add(-4*time.Second), metav1.Duration{Duration: 1234 * time.Microsecond}
	refused := &v1alpha1.Failure{Reason: v1alpha1.ConnectionRefused, Message: "nobody listens", Remedy: "start the kubelet"}
	var out strings.Builder
	err := PrintScrapes(&out, []v1alpha1.ScrapeStatus{
		{
			Name: "a", State: v1alpha1.OK, LastScrape: then, LastSuccess: then, Duration: took, Points: 7, Trust: v1alpha1.Insecure,
			DiskFailure: &v1alpha1.Failure{Reason: v1alpha1.Forbidden, Message: "no nodes/stats"},
		},
		{Name: "b", State: v1alpha1.Failing, LastScrape: then, Duration: took, Failure: refused},
		{Name: "c", State: v1alpha1.Waiting, LastScrape: then, Duration: took, Failure: refused},
		{Name: "d", State: v1alpha1.Pending},
	}, cli.Table, now)
	const want = `NODE   STATE     LAST SCRAPE   DURATION   POINTS   SAMPLE AGE   REASON
a      OK        4s            1.2ms      7        4s           -
b      Failing   4s            1.2ms      0        -            ConnectionRefused
c      Waiting   4s            1.2ms      0        -            ConnectionRefused
d      Pending   -             -          0        -            -

ConnectionRefused: b, c
  nobody listens
  Remedy: start the kubelet

Forbidden (volumes only): a
  no nodes/stats

Insecure: a
  the kubelet is not verified, so its metrics can be forged
  Remedy: verify kubelets with --kubelet-certificate-authority or --kubelet-pin-dir
`
	if diff := cmp.Diff(out.String(), want); diff != "" || err != nil {
		t.Errorf("%v (-got +want):\n%s", err, diff)
	}
}
