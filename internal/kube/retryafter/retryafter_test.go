package retryafter

import (
	"maps"
	"net/http"
	"slices"
	"testing"
)

// A server responds with its own value as Retry-After.
type server string

func (s server) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{Header: http.Header{header: {string(s)}}, Body: http.NoBody}, nil
}

func TestJitter(t *testing.T) {
	const date = "Fri, 31 Dec 1999 23:59:59 GMT"
	for sent, want := range map[string][]string{"3": {"3", "4", "5", "6"}, "0": {"0"}, "": {""}, date: {date}} {
		seen := map[string]bool{}
		for range 200 {
			response, err := Jitter(server(sent)).RoundTrip(new(http.Request))
			if err != nil {
				t.Fatal(err)
			}
			seen[response.Header.Get(header)] = true
			response.Body.Close()
		}
		if got := slices.Sorted(maps.Keys(seen)); !slices.Equal(got, want) {
			t.Errorf("Retry-After %q became %q, want %q", sent, got, want)
		}
	}
}
