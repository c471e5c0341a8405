package openapidoc

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/emicklei/go-restful/v3"
	openapiv2 "github.com/google/gnostic-models/openapiv2"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"k8s.io/kube-openapi/pkg/common"
	"k8s.io/kube-openapi/pkg/handler3"
	"k8s.io/kube-openapi/pkg/validation/spec"

	"github.com/holdfast-dev/holdfast/internal/localapi/crdserving"
)

type pod struct{}

func (pod) OpenAPICanonicalTypeName() string { return "Pod" }

type extension struct{}

func (extension) OpenAPIV2() []byte {
	return []byte(`{"swagger": "2.0", "paths": {"/apis/extra/v1": {}}, "definitions": {"Extra": {"type": "object"}}}`)
}

func (extension) OpenAPIV3() map[string][]byte {
	return map[string][]byte{"apis/extra/v1": []byte(`{"openapi": "3.0.0", "components": {"schemas": {"Extra": {"type": "object"}}}}`)}
}

// A fixture is a Service with one built-in route and one extension.
type fixture struct {
	*Service

	builds atomic.Int64 // of built-in documents
}

func newFixture(dir, build string, diskFull bool) *fixture {
	f := &fixture{}
	service := new(restful.WebService).Path("/api/v1")
	service.Route(service.GET("/pods").To(func(*restful.Request, *restful.Response) {}).Operation("listPods").Produces("application/json").Returns(http.StatusOK, "OK", pod{}))
	definitions := func(common.ReferenceCallback) map[string]common.OpenAPIDefinition {
		f.builds.Add(1)
		return map[string]common.OpenAPIDefinition{"Pod": {Schema: *spec.StringProperty().WithDescription("a pod of " + build)}}
	}
	info := &spec.Info{InfoProps: spec.InfoProps{Title: "test", Version: "1"}}
	f.Service = New(Config{
		Dir: dir, DiskFull: func() bool { return diskFull }, Build: build, Routes: []*restful.WebService{service},
		V2: func() *common.Config { return &common.Config{Info: info, GetDefinitions: definitions} },
		V3: func() *common.OpenAPIV3Config {
			return &common.OpenAPIV3Config{Info: info, GetDefinitions: definitions}
		},
		Extensions:  []Extension{extension{}},
		Definitions: func() []*crdserving.Definition { return nil },
		Log:         slog.New(slog.DiscardHandler),
	})
	return f
}

// get sends a request with headers, given as names and values.
func get(handler http.HandlerFunc, url string, headers ...string) *httptest.ResponseRecorder {
	request, response := httptest.NewRequest(http.MethodGet, url, http.NoBody), httptest.NewRecorder()
	for pair := range slices.Chunk(headers, 2) {
		request.Header.Set(pair[0], pair[1])
	}
	handler(response, request)
	return response
}

func (f *fixture) url(t *testing.T, name string) string {
	t.Helper()
	var index handler3.OpenAPIV3Discovery
	if err := json.Unmarshal(get(f.ServeIndex, "/openapi/v3").Body.Bytes(), &index); err != nil {
		t.Fatal(err)
	}
	return index.Paths[name].ServerRelativeURL
}

// check requests each document twice, and compares the number of builds so far.
func (f *fixture) check(t *testing.T, wantBuilds int64) {
	t.Helper()
	builtin := "a pod of " + f.cfg.Build
	for range 2 {
		for _, tc := range []struct {
			response *httptest.ResponseRecorder
			want     string
		}{
			{get(f.ServeV2, "/openapi/v2"), builtin},
			{get(f.ServeV2, "/openapi/v2"), "Extra"},
			{get(f.ServeV3, f.url(t, "api/v1")), builtin},
			{get(f.ServeV3, f.url(t, "apis/extra/v1")), "Extra"},
		} {
			if body := tc.response.Body; !json.Valid(body.Bytes()) || !strings.Contains(body.String(), tc.want) {
				t.Errorf("got status %d and %s, want JSON with %q", tc.response.Code, body, tc.want)
			}
		}
	}
	if f.builds.Load() != wantBuilds {
		t.Errorf("got %d builds, want %d", f.builds.Load(), wantBuilds)
	}
}

func files(dir string) []string {
	names, _ := filepath.Glob(filepath.Join(dir, "*")) // the pattern is valid
	return names
}

func TestIndexBuildsNothing(t *testing.T) {
	f := newFixture(t.TempDir(), "1", false)
	if url := f.url(t, "api/v1"); url == "" || f.builds.Load() != 0 || len(files(f.cfg.Dir)) != 0 {
		t.Errorf("got URL %q after %d builds, with files %v", url, f.builds.Load(), files(f.cfg.Dir))
	}
}

func TestRestartAndUpgrade(t *testing.T) {
	dir := t.TempDir()
	old := newFixture(dir, "1", false)
	old.check(t, 2)
	newFixture(dir, "1", false).check(t, 0)
	outdated := files(dir)

	upgraded := newFixture(dir, "2", false)
	upgraded.check(t, 2)
	response := get(upgraded.ServeV3, old.url(t, "api/v1"))
	if got, want := response.Header().Get("Location"), upgraded.url(t, "api/v1"); response.Code != http.StatusMovedPermanently || got != want {
		t.Errorf("the old URL: got status %d and location %q, want a redirect to %q", response.Code, got, want)
	}
	upgraded.sync(t.Context())
	if slices.ContainsFunc(files(dir), func(file string) bool { return slices.Contains(outdated, file) }) {
		t.Errorf("files of the old binary remain: %v", files(dir))
	}
	upgraded.check(t, 2)
}

func TestDamagedFiles(t *testing.T) {
	for name, damage := range map[string]func([]byte) []byte{
		"empty":       func([]byte) []byte { return nil },
		"truncated":   func(data []byte) []byte { return data[:len(data)-5] },
		"flipped bit": func(data []byte) []byte { data[len(data)/2] ^= 1; return data },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t.TempDir(), "1", false)
			f.check(t, 2)
			for _, file := range files(f.cfg.Dir) {
				data, err := os.ReadFile(file)
				if err == nil {
					err = os.WriteFile(file, damage(data), 0o600)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			f.check(t, 4)
		})
	}
}

func TestFullDisk(t *testing.T) {
	f := newFixture(t.TempDir(), "1", true)
	f.check(t, 2)
	if got := files(f.cfg.Dir); len(got) != 0 {
		t.Errorf("got files %v, want none", got)
	}
}

func TestFailingWrites(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	newFixture(filepath.Join(file, "cache"), "1", false).check(t, 2)
}

func TestPrefetchWaitsForQuiet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t.TempDir(), "1", false)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go f.Run(ctx)
		for range 3 {
			time.Sleep(prefetchDelay / 2)
			f.DefinitionsChanged()
		}
		synctest.Wait()
		if f.builds.Load() != 0 {
			t.Errorf("got %d builds while definitions change, want none", f.builds.Load())
		}
		time.Sleep(prefetchDelay)
		synctest.Wait()
		if f.builds.Load() != 2 {
			t.Errorf("got %d builds, want 2", f.builds.Load())
		}
		f.check(t, 2)
	})
}

func TestProtobufEqualsJSON(t *testing.T) {
	f := newFixture(t.TempDir(), "1", false)
	for range 2 { // built, then read
		want, err := openapiv2.ParseDocument(get(f.ServeV2, "/openapi/v2").Body.Bytes())
		if err != nil {
			t.Fatal(err)
		}
		var got openapiv2.Document
		response := get(f.ServeV2, "/openapi/v2", "Accept", "application/com.github.proto-openapi.spec.v2.v1.0+protobuf")
		if err := proto.Unmarshal(response.Body.Bytes(), &got); err != nil {
			t.Fatal(err)
		}
		if !proto.Equal(&got, want) || len(got.GetPaths().GetPath()) != 2 {
			t.Errorf("got %v, want %v with two paths", &got, want)
		}
	}
}

func FuzzFragment(f *testing.F) {
	f.Add(encodeFragment([]entry{{key{"", "swagger"}, []byte(`"2.0"`)}, {key{sectionPaths, "/"}, nil}}))
	f.Add([]byte{5, 'a'})
	f.Fuzz(func(t *testing.T, data []byte) {
		want, err := decodeFragment(data)
		if err != nil {
			return
		}
		if got, err := decodeFragment(encodeFragment(want)); err != nil || !cmp.Equal(got, want) {
			t.Errorf("got %v, %v, want %v", got, err, want)
		}
	})
}

func TestStatusCodes(t *testing.T) {
	f := newFixture("", "1", false)
	for url, handler := range map[string]http.HandlerFunc{"/openapi/v2": f.ServeV2, "/openapi/v3": f.ServeIndex, "/openapi/v3/api/v1": f.ServeV3} {
		if got := get(handler, url, "If-None-Match", get(handler, url).Header().Get("Etag")).Code; got != http.StatusNotModified {
			t.Errorf("%s with its ETag: got status %d, want 304", url, got)
		}
	}
	if got := get(f.ServeV2, "/openapi/v2", "Accept", "text/html").Code; got != http.StatusNotAcceptable {
		t.Errorf("HTML: got status %d, want 406", got)
	}
	if got := get(f.ServeV3, "/openapi/v3/apis/unknown/v1").Code; got != http.StatusNotFound {
		t.Errorf("an unknown group: got status %d, want 404", got)
	}
}
