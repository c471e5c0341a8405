package kubeletsim

import (
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// TestBody compares the simulated text with the encoder's, and with the response of an upstream
// kubelet on containerd for the same pods.
func TestBody(t *testing.T) {
	at := instant{time.Now(), time.Hour}
	all := seriesOf([]Pod{
		{Namespace: "default", Name: "web", Containers: []string{"main", "proxy"}},
		{Namespace: "default", Name: "db", Containers: []string{"main"}},
	}, at.clock.Add(-at.run))
	template, err := newTemplate(all)
	if err != nil {
		t.Fatal(err)
	}
	got := string(template.render(nil, at))
	encoded := encode(all, at.clock, func(i int) float64 { return all[i].at(at) }).Body.String()
	if diff := cmp.Diff(got, encoded); diff != "" {
		t.Errorf("(-template +encoder):\n%s", diff)
	}

	captured, err := os.ReadFile("testdata/kubelet-v1.37.2.txt")
	if err != nil {
		t.Fatal(err)
	}
	numberOrHelp := regexp.MustCompile(` [0-9][0-9.e+]*| \[.*`)
	if diff := cmp.Diff(numberOrHelp.ReplaceAllString(got, " _"), numberOrHelp.ReplaceAllString(string(captured), " _")); diff != "" {
		t.Errorf("(-simulated +real):\n%s", diff)
	}
}
