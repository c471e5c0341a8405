package localapi

import (
	"context"
	"crypto/rand"
	"sync"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
	"google.golang.org/grpc/metadata"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/apiserver/pkg/storage"
)

// A bookmark lets a client resume the watch of a quiet resource after the store was compacted,
// instead of listing it again. Upstream's watch cache sends them. Here they are etcd's progress
// notifications, with the same timing.
const (
	bookmarkInterval = time.Minute
	// finalBookmarkLead is how long before its deadline a watch gets a final bookmark.
	finalBookmarkLead = 2 * time.Second
	// maxShortWatch is the longest watch that gets a final bookmark. A longer watch, such as an
	// informer's, has had recent periodic bookmarks by its deadline.
	maxShortWatch = 3 * bookmarkInterval
)

// setBookmarkInterval runs once per process, because the interval is a global of etcd.
var setBookmarkInterval = sync.OnceFunc(func() { v3rpc.SetProgressReportInterval(bookmarkInterval) })

// watchWithBookmarks starts a watch that gets bookmarks if its client allows them.
func watchWithBookmarks(ctx context.Context, store storage.Interface, key string, opts storage.ListOptions) (watch.Interface, error) {
	if !opts.Predicate.AllowWatchBookmarks {
		return store.Watch(ctx, key, opts)
	}
	opts.ProgressNotify = true
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= maxShortWatch {
		// etcd reports progress on request only to a whole stream, and only if all its watches are up
		// to date. Distinct metadata gives this watch a stream of its own.
		ctx = metadata.AppendToOutgoingContext(ctx, "watch", rand.Text())
		left := time.Until(deadline)
		timer := time.AfterFunc(max(left-finalBookmarkLead, left/2), func() {
			_ = store.RequestWatchProgress(ctx) // clients cannot rely on bookmarks
		})
		context.AfterFunc(ctx, func() { timer.Stop() })
	}
	return store.Watch(ctx, key, opts)
}
