package localapi

import (
	"context"
	"time"

	"go.etcd.io/etcd/client/v3/kubernetes"
	"k8s.io/apiserver/pkg/endpoints/request"
)

const (
	// listPageSize is how many objects of an unpaginated list are read from the store at once.
	listPageSize = 500
	// largeListBytes is the stored size from which lists are served one at a time. Decoded, a list
	// takes two to five times as much.
	largeListBytes = 4 << 20
	// largeListTimeout bounds the wait for other large lists, whose clients may be slow to read.
	largeListTimeout = 15 * time.Second
)

// A listLimiter bounds the memory of lists without a limit, which are decoded in full before they are
// sent. It reads them in pages, and serves one large list at a time to this process, and one to all other
// clients. Upstream instead relies on its watch cache, whose objects all lists share, and on priority and fairness.
type listLimiter struct {
	kubernetes.Interface

	// ownToken contains a token while a large list is served to this process, and sharedToken while one is served to
	// another client. So a client that reads slowly does not delay the node.
	ownToken, sharedToken chan struct{}
}

func newListLimiter(store kubernetes.Interface) listLimiter {
	return listLimiter{store, make(chan struct{}, 1), make(chan struct{}, 1)}
}

// List returns at most a page. Upstream's storage sees from the response's count that more objects remain,
// and requests them at the same revision.
func (l listLimiter) List(ctx context.Context, prefix string, opts kubernetes.ListOptions) (kubernetes.ListResponse, error) {
	if opts.Limit > 0 {
		return l.Interface.List(ctx, prefix, opts)
	}
	opts.Limit = listPageSize
	page, err := l.Interface.List(ctx, prefix, opts)
	if err != nil {
		return page, err
	}

	// The token is released when ctx ends, and only a request's context is certain to end.
	info, ok := request.RequestInfoFrom(ctx)
	isListRequest := ok && info.Verb == "list"
	isFirstPage := opts.Continue == ""
	if isListRequest && isFirstPage && isLargeList(page) {
		return page, l.awaitTurn(ctx)
	}
	return page, nil
}

// isLargeList extrapolates from the first page. A list that fits in one page is in memory already.
func isLargeList(first kubernetes.ListResponse) bool {
	read := int64(len(first.Kvs))
	if read == 0 || read == first.Count {
		return false
	}
	var size int64
	for _, kv := range first.Kvs {
		size += int64(len(kv.Value))
	}
	return size/read*first.Count >= largeListBytes
}

// awaitTurn takes the requester's token until ctx is done. After largeListTimeout it continues without the token.
func (l listLimiter) awaitTurn(ctx context.Context) error {
	token := l.sharedToken
	if ctx.Value(ownRequestKey{}) != nil {
		token = l.ownToken
	}
	select {
	case token <- struct{}{}:
		context.AfterFunc(ctx, func() { <-token })
	case <-time.After(largeListTimeout):
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}
