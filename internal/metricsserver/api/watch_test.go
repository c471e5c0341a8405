package api

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
)

type event struct {
	Type   string
	Object json.RawMessage
}

// watch calls during once the watch has started, and returns the events of its first 20 seconds.
func (s *shop) watch(t *testing.T, path, accept string, during func()) (events []event) {
	t.Helper()
	done := make(chan *httptest.ResponseRecorder)
	req := newRequest(t, http.MethodGet, extended+path+"&watch=true&timeoutSeconds=20", accept)
	go func() { done <- s.do(req) }()
	synctest.Wait()
	during()
	w := <-done
	if w.Code != http.StatusOK {
		t.Fatalf("%s: %d %s", path, w.Code, w.Body)
	}
	for line := range bytes.Lines(w.Body.Bytes()) {
		events = append(events, decode[event](t, line))
	}
	return events
}

// summarize returns the events as text, and the resource version from which a client would resume.
func summarize(t *testing.T, events []event) (_, version string) {
	t.Helper()
	var all []string
	for _, e := range events {
		object := decode[metav1.PartialObjectMetadata](t, e.Object)
		all, version = append(all, e.Type+" "+object.Name+object.Annotations[metav1.InitialEventsAnnotationKey]), object.ResourceVersion
	}
	return strings.Join(all, ", "), version
}

const onNode2 = "/podusages?fieldSelector=spec.nodeName%3Dn2"

func TestWatchSendsOnlyChanges(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		got, _ := summarize(t, s.watch(t, "/namespaces/shop/podusages?labelSelector=pod-template-hash", "", func() {
			time.Sleep(time.Second / 2) // between two checks
			s.Pods.Delete(shopPod("shop", "web-1", "", "", ""))
			s.Pods.Put(shopPod("shop", "web-4", "n2", "web", ""))
			s.scrape(1)
		}))
		expect(t, "events", got, "ADDED web-1, ADDED web-2, ADDED web-3, ADDED web-4, DELETED web-1, MODIFIED web-2")
	})
}

func TestWatchContinuesAListAndResumes(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		version := decode[metav1.PartialObjectMetadataList](t, s.get(t, extended+onNode2, "")).ResourceVersion
		s.Pods.Delete(shopPod("tools", "cron", "", "", ""))
		got, version := summarize(t, s.watch(t, onNode2+"&resourceVersion="+version, "", func() {}))
		expect(t, "after the list", got, "MODIFIED web-3, DELETED cron")

		s.Pods.Delete(shopPod("shop", "web-3", "", "", ""))
		got, _ = summarize(t, s.watch(t, onNode2+"&resourceVersion="+version, "", func() {}))
		expect(t, "after the timeout", got, "DELETED web-3")
	})
}

func TestWatchWithoutItsBaselineIsGone(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		version := decode[metav1.PartialObjectMetadataList](t, s.get(t, extended+"/podusages", "")).ResourceVersion
		gone := func(what, path string) {
			w := s.do(newRequest(t, http.MethodGet, extended+path+"?watch=true&resourceVersion="+version, ""))
			expect(t, what, w.Code, http.StatusGone)
		}
		gone("the list of another user", "/namespaces/tools/podusages")
		for _, names := range []string{"", "shop/db"} {
			w := s.do(newRequest(t, http.MethodGet, extended+"/podusages?watch=true&names="+names+"&resourceVersion="+version, ""))
			expect(t, "the list of other names", w.Code, http.StatusGone)
		}
		time.Sleep(baselineAge + time.Second)
		gone("an old list", "/podusages")
	})
}

func TestStreamingList(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		const streaming = onNode2 + "&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan&sendInitialEvents="
		got, _ := summarize(t, s.watch(t, streaming+"true&resourceVersion=1", "", func() {}))
		expect(t, "with initial events", got, "ADDED web-3, ADDED cron, BOOKMARK true")
		got, _ = summarize(t, s.watch(t, streaming+"false", "", func() { s.Pods.Delete(shopPod("tools", "cron", "", "", "")) }))
		expect(t, "without", got, "DELETED cron")
	})
}

func TestWatchAsTable(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		var got []string
		for _, e := range s.watch(t, "/volumemetrics?includeObject=Object", asTable, func() { s.Pods.Delete(shopPod("shop", "db", "", "", "")) }) {
			table := decode[metav1.Table](t, e.Object)
			got = append(got, fmt.Sprint(e.Type, table.Rows[0].Cells[:2], len(table.Rows[0].Cells) == len(table.ColumnDefinitions)))
		}
		expect(t, "events", got, []string{"ADDED[data 75Mi] true", "DELETED[data <none>] true"})
	})
}

func TestBaselinesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBaselines()
		for version, size := range []int{baselineBudget + 1, baselineBudget / 2, baselineBudget / 2, 0} {
			b.save(baselineKey{version: uint64(version)}, make([]inventory.Meta, size))
		}
		var retained []uint64
		for _, saved := range b.recent {
			retained = append(retained, saved.key.version)
		}
		expect(t, "versions", retained, []uint64{2, 3})
	})
}
