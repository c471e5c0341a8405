package listwatch

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http/httptrace"
	"strconv"
	"sync/atomic"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/resourceversion"
	"k8s.io/apimachinery/pkg/watch"
)

// After a restore of etcd, a server's resource version is older than that of its clients. It accepts
// a watch from such a future version, and silently omits all events until it has reached that
// version. A watch that resumes after an outage must therefore compare the two versions.
var errServerBehind = errors.New("the server's resource version went backwards, as after a restore of etcd")

// Lags reports whether a copy of an object, from a watch or from the server's cache, is older than the
// version that a response to the client has had. It is false for versions that cannot be compared.
//
// A copy that lags is a reason to wait for the watch, or to ask the server, and never more. A restore of etcd
// returns objects to lower versions for good, so the result of a list or of a consistent read always applies,
// and is not passed to Lags.
func Lags(cached Object, responded string) bool {
	order, err := resourceversion.CompareResourceVersion(cached.GetResourceVersion(), responded)
	return err == nil && order < 0
}

// mayBeOutage reports whether a request may have failed because the server was down.
func mayBeOutage(err error) bool { return err != nil && !apierrors.IsTooManyRequests(err) }

// traceAttempts returns a context for one request, and a function that reports whether an attempt at
// that request got no response. client-go retries such an attempt, and so hides a short outage.
func traceAttempts(ctx context.Context) (traced context.Context, anyLost func() bool) {
	var attempts, responses atomic.Int32
	traced = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		TLSHandshakeDone: func(_ tls.ConnectionState, err error) {
			if err != nil {
				attempts.Add(1)
			}
		},
		WroteHeaders:         func() { attempts.Add(1) },
		GotFirstResponseByte: func() { responses.Add(1) },
	})
	return traced, func() bool { return attempts.Load() > responses.Load() }
}

// checkServerVersion returns errServerBehind if the server has not reached the resource version of a
// watch. listVersion requests a list, and returns its version.
func checkServerVersion(watched metav1.ListOptions, listVersion func(metav1.ListOptions) (string, error)) error {
	resumeFrom, err := strconv.ParseUint(watched.ResourceVersion, 10, 64)
	if err != nil {
		return nil // only numeric versions can be compared
	}

	// The selectors are retained because a node's permissions depend on them. The cache responds at
	// once to version 1 and, unlike for version 0, applies the limit.
	consistent := metav1.ListOptions{FieldSelector: watched.FieldSelector, LabelSelector: watched.LabelSelector, Limit: 1}
	cached := consistent
	cached.ResourceVersion = "1"
	cached.ResourceVersionMatch = metav1.ResourceVersionMatchNotOlderThan

	// The cache of one server may lag behind the cache of another, so only etcd can confirm a restore.
	for _, options := range []metav1.ListOptions{cached, consistent} {
		version, err := listVersion(options)
		if err != nil {
			return fmt.Errorf("get the server's resource version: %w", err)
		}
		current, err := strconv.ParseUint(version, 10, 64)
		if err != nil || current >= resumeFrom {
			return nil // only numeric versions can be compared
		}
	}
	return errServerBehind
}

// DetectRestore returns a client for one of client-go's reflectors, which then lists again after a
// restore of etcd, as a [Loop] does.
func DetectRestore[L runtime.Object](client Client[L]) Client[L] {
	return &restoreDetector[L]{client: client}
}

type restoreDetector[L runtime.Object] struct {
	client Client[L]

	// interrupted is set if the server may have been down since the last list or check. Its etcd may have
	// been restored meanwhile.
	interrupted atomic.Bool
}

func (d *restoreDetector[L]) List(ctx context.Context, options metav1.ListOptions) (L, error) {
	list, err := d.client.List(ctx, options)
	if err == nil {
		d.interrupted.Store(false)
	}
	return list, err
}

func (d *restoreDetector[L]) Watch(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
	traced, anyLost := traceAttempts(ctx)
	w, err := d.client.Watch(traced, options)
	if mayBeOutage(err) || anyLost() {
		d.interrupted.Store(true)
	}
	if err != nil {
		return nil, err
	}

	// The server itself rejects a streaming list from a future version.
	resumes := options.SendInitialEvents == nil
	if resumes && d.interrupted.Load() {
		if err := d.check(ctx, options); err != nil {
			w.Stop()
			return nil, err
		}
	}
	d.interrupted.Store(false)
	return w, nil
}

// check reports a restore as an expired resource version, which makes a reflector list again.
func (d *restoreDetector[L]) check(ctx context.Context, watched metav1.ListOptions) error {
	ctx, cancel := context.WithTimeout(ctx, defaultListTimeout)
	defer cancel()
	err := checkServerVersion(watched, func(options metav1.ListOptions) (string, error) {
		list, err := d.client.List(ctx, options)
		if err != nil {
			return "", err
		}
		page, err := meta.ListAccessor(list)
		if err != nil {
			return "", err
		}
		return page.GetResourceVersion(), nil
	})
	if errors.Is(err, errServerBehind) {
		return apierrors.NewResourceExpired(err.Error())
	}
	return err
}
