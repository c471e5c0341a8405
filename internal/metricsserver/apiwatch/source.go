package apiwatch

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"

	"github.com/klauspost/compress/gzip"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/conversion/queryparams"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/apiclient"
)

// source requests a collection over HTTP.
type source[T any, P Object[T]] struct{ cfg Config }

func (s source[T, P]) List(ctx context.Context, options metav1.ListOptions, put func(P)) (page metav1.ListMeta, err error) {
	body, d, err := s.get(ctx, s.cfg.API, options)
	if err != nil {
		return page, err
	}
	defer body.Close()
	err = d.list(&page, func(data []byte) error {
		object := P(new(T))
		if err := d.object(data, object); err != nil {
			return err
		}
		put(object)
		return nil
	})
	return page, err
}

func (s source[T, P]) Watch(ctx context.Context, options metav1.ListOptions) (listwatch.Events[P], error) {
	options.Watch = true
	body, d, err := s.get(ctx, cmp.Or(s.cfg.WatchAPI, s.cfg.API), options)
	if err != nil {
		return nil, err
	}
	return events[T, P]{body, d}, nil
}

// get requests the collection, and returns the response's body with its decoder.
func (s source[T, P]) get(ctx context.Context, api apiclient.Client, options metav1.ListOptions) (io.ReadCloser, decoder, error) {
	query, err := queryparams.Convert(&options)
	if err != nil {
		return nil, nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, api.URL+s.cfg.Path+"?"+query.Encode(), nil)
	if err != nil {
		return nil, nil, err
	}
	req.Header.Set("Accept", s.accept(options.Watch))
	if options.SendInitialEvents != nil {
		// This keeps the transport from decompressing. Its reads would be small, and a batching client
		// waits after each small read.
		req.Header.Set("Accept-Encoding", "gzip")
	}
	resp, err := api.HTTP.Do(req)
	if err != nil {
		return nil, nil, err
	}
	if resp.Header.Get("Content-Encoding") == "gzip" {
		inflated, err := gzip.NewReader(bufio.NewReaderSize(resp.Body, readAhead))
		if err != nil {
			resp.Body.Close()
			return nil, nil, fmt.Errorf("decompress the response: %w", err)
		}
		resp.Body = struct {
			io.Reader
			io.Closer
		}{inflated, resp.Body}
	}
	if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		return nil, nil, responseError(resp)
	}
	return resp.Body, newDecoder(resp.Header.Get("Content-Type"), resp.Body), nil
}

// accept returns the Accept header of a list or a watch.
func (s source[T, P]) accept(watching bool) string {
	var form string
	if s.cfg.MetadataOnly {
		form = ";g=meta.k8s.io;v=v1;as=PartialObjectMetadata"
		if !watching {
			form += "List"
		}
	}
	return runtime.ContentTypeProtobuf + form + "," + runtime.ContentTypeJSON + form
}

type events[T any, P Object[T]] struct {
	body    io.ReadCloser
	decoder decoder
}

func (e events[T, P]) Next() (watch.EventType, P, error) {
	event, err := e.decoder.event()
	if err != nil {
		return "", nil, err
	}
	kind := watch.EventType(event.Type)
	if kind == watch.Error {
		var status apierrors.StatusError
		if err := e.decoder.object(event.Object.Raw, &status.ErrStatus); err != nil {
			return "", nil, err
		}
		return "", nil, &status
	}
	object := P(new(T))
	return kind, object, e.decoder.object(event.Object.Raw, object)
}

func (e events[T, P]) Close() { e.body.Close() }
