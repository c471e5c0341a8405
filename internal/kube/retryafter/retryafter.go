// Package retryafter adds jitter to the delay that an overloaded API server requests.
//
// client-go repeats a rejected request after exactly the seconds in its Retry-After header, up to ten
// times. Requests that were rejected together would return together each time.
package retryafter

import (
	"math/rand/v2"
	"net/http"
	"strconv"
)

const header = "Retry-After"

// Jitter returns a transport that lengthens each Retry-After at random, to twice its value at most.
// Pass it to rest.Config.Wrap.
func Jitter(next http.RoundTripper) http.RoundTripper { return transport{next} }

type transport struct{ next http.RoundTripper }

// WrappedRoundTripper lets client-go find the connections that it closes.
func (t transport) WrappedRoundTripper() http.RoundTripper { return t.next }

func (t transport) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := t.next.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	if seconds, err := strconv.ParseUint(response.Header.Get(header), 10, 16); err == nil {
		response.Header.Set(header, strconv.FormatUint(seconds+rand.N(seconds+1), 10))
	}
	return response, nil
}
