package main

import (
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestOnlyAStreamingListIsCompressed(t *testing.T) {
	event := strings.Repeat("pod", 100)
	for _, test := range []struct {
		query, encoding string
		want            bool
	}{{"sendInitialEvents=true", "gzip", true}, {"sendInitialEvents=true", "", false}, {"resourceVersion=7", "gzip", false}} {
		request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/api/v1/pods?watch=true&"+test.query, nil)
		request.Header.Set("Accept-Encoding", test.encoding)
		response := httptest.NewRecorder()
		w := newWatchWriter(response, request)
		for range 2 {
			_, err := w.Write([]byte(event))
			testkit.Must(t, err)
			testkit.Must(t, w.Flush())
		}

		plain, sent := int(w.traffic.plain.Load()), int(w.traffic.sent.Load())
		if plain != 2*len(event) || sent != response.Body.Len() || (sent < plain) != test.want {
			t.Errorf("%+v: counted %d plain and %d sent bytes for a body of %d", test, plain, sent, response.Body.Len())
		}
		var body io.Reader = response.Body
		if response.Header().Get("Content-Encoding") == "gzip" {
			var err error
			body, err = gzip.NewReader(body)
			testkit.Must(t, err)
		}
		if got, err := io.ReadAll(body); err != nil || string(got) != event+event {
			t.Errorf("%+v: got %q, %v", test, got, err)
		}
	}
}
