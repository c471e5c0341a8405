package nodeclient

import (
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/holdfast-dev/holdfast/internal/kube/resourcemetrics"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/test/fakes/kubeletsim"
)

// holdfastKubelet returns a kubelet with the fixture's pods that offers the compact form.
func holdfastKubelet(t testing.TB, pods ...kubeletsim.Pod) *kubeletsim.Kubelet {
	k, err := kubeletsim.Start(t.Context(), kubeletsim.Config{Compact: true, Pods: append(pods,
		kubeletsim.Pod{Namespace: "shop", Name: "web", Containers: []string{"proxy", "app"}},
		kubeletsim.Pod{Namespace: "shop", Name: "db", Containers: []string{"sql"}, Claim: "orders"},
	)})
	check(t, err)
	t.Cleanup(k.Close)
	return k
}

func compactBody(k *kubeletsim.Kubelet) string {
	request, response := httptest.NewRequest(http.MethodGet, resourcePath, nil), httptest.NewRecorder()
	request.Header.Set("Accept", acceptResource)
	k.ServeHTTP(response, request)
	return response.Body.String()
}

func TestCompactHasWhatTextAndSummaryHave(t *testing.T) {
	f := newFixture(t, Config{Gzip: true})
	if r := f.usage(); r.Disk != nil || r.Detailed {
		t.Errorf("text has storage or details: %+v", r)
	}
	wantDisk, want, err := f.client.Summary(t.Context(), &f.target)
	check(t, err)
	wantDetail := store.Detail{RSS: kubeletsim.ContainerMemory / 2, Pressure: store.Pressure{CPU: store.Stall{Some: 125, Known: true}, Memory: store.Stall{Known: true}, IO: store.Stall{Known: true}}}
	if got := want.Containers[0].Detail; got != wantDetail {
		t.Errorf("the Summary gives %+v, want %+v", got, wantDetail)
	}

	f.SetFault(holdfastKubelet(t).ServeHTTP) // an upgrade
	got := f.usage()
	f.checkReport(got)
	// The two responses were not collected at the same time.
	anyEphemeralTime := cmp.Transformer("HasTime", func(p store.PodDisk) store.PodDisk {
		p.EphemeralTime = min(p.EphemeralTime, 1)
		return p
	})
	if diff := cmp.Diff(got.Disk(), wantDisk, cmpopts.IgnoreTypes(time.Time{}), cmpopts.EquateEmpty(), anyEphemeralTime); diff != "" {
		t.Errorf("storage (-compact +Summary):\n%s", diff)
	}
	details := func(r *store.Report) (all []any) {
		for _, c := range r.Containers {
			all = append(all, c.ContainerRef, c.Detail)
		}
		for _, p := range r.Pods {
			all = append(all, p.Name, float64(p.Rx)/float64(p.Time-p.Start), float64(p.Tx)/float64(p.Time-p.Start))
		}
		return append(all, r.Detailed, r.Node.Detail, float64(r.Traffic.Rx)/float64(r.Traffic.Tx))
	}
	if diff := cmp.Diff(details(got), details(want), cmpopts.EquateApprox(1e-6, 0)); diff != "" {
		t.Errorf("details (-compact +Summary):\n%s", diff)
	}

	f.SetFault(nil) // and a downgrade
	f.checkReport(f.usage())
}

func TestInvalidCompactResponses(t *testing.T) {
	many := make([]kubeletsim.Pod, maxItems)
	for i := range many {
		many[i] = kubeletsim.Pod{Namespace: "n", Name: strconv.Itoa(i)}
	}
	f := newFixture(t, Config{})
	for _, test := range []struct {
		body   string
		reason v1alpha1.Reason
		words  string
	}{
		{"<html>", v1alpha1.BrokenBody, "malformed"},
		{string(resourcemetrics.AppendCompact(nil, nil, nil, true)), v1alpha1.EmptyBody, "could not collect"},
		{compactBody(holdfastKubelet(t, kubeletsim.Pod{Namespace: "n", Name: strings.Repeat("x", 254)})), v1alpha1.BrokenBody, "longer than"},
		{compactBody(holdfastKubelet(t, many...)), v1alpha1.BodyTooLarge, "more than 10000"},
	} {
		f.SetFault(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", resourcemetrics.CompactType)
			kubeletsim.Answer(http.StatusOK, test.body)(w, r)
		})
		f.fails(test.reason, test.words)
	}
}

func FuzzCompact(f *testing.F) {
	f.Add(compactBody(holdfastKubelet(f)))
	f.Fuzz(func(t *testing.T, body string) {
		var b reportBuilder
		if parse(&b, readCompact, strings.NewReader(body)) != nil {
			return
		}
		checkSound(t, &b.Report)
		disk := b.Disk()
		for i, p := range disk.Pods {
			if disk.Pod(p.Namespace, p.Name) != &disk.Pods[i] || p.EphemeralBytes < store.Unknown {
				t.Errorf("%+v", p)
			}
		}
	})
}
