// Package apiclient is a minimal Kubernetes client for the metrics server. client-go's typed
// clients register every API group, which would use more memory than the samples of a hundred
// nodes.
package apiclient

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/rest"
)

// maxResponse limits the response to Create, in bytes.
const maxResponse = 1 << 20

// A Client is a client of one API server. It is safe for concurrent use.
type Client struct {
	HTTP *http.Client // adds the credentials
	URL  string       // such as https://10.96.0.1
}

// New returns a Client without connecting.
func New(config *rest.Config) (Client, error) {
	base, _, err := rest.DefaultServerUrlFor(config)
	if err != nil {
		return Client{}, fmt.Errorf("address of the API server: %w", err)
	}
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return Client{}, fmt.Errorf("create API client: %w", err)
	}
	return Client{client, strings.TrimSuffix(base.String(), "/")}, nil
}

// Create posts object to the collection at path and decodes the response into it. A rejection is
// returned as an *apierrors.StatusError.
func (c Client) Create(ctx context.Context, path string, object any) error {
	body, err := json.Marshal(object)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.URL+path, bytes.NewReader(body))
	if err != nil {
		return err
	}

	req.Header.Set("Content-Type", runtime.ContentTypeJSON)
	req.Header.Set("Accept", runtime.ContentTypeJSON)
	resp, err := c.HTTP.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	decoder := json.NewDecoder(io.LimitReader(resp.Body, maxResponse))
	if resp.StatusCode == http.StatusCreated || resp.StatusCode == http.StatusOK {
		return decoder.Decode(object)
	}
	status := metav1.Status{Code: int32(resp.StatusCode), Message: resp.Status}
	_ = decoder.Decode(&status) // the body may be a proxy's error page
	return &apierrors.StatusError{ErrStatus: status}
}

// StatusCode returns the status code of the response to a GET of path.
func (c Client) StatusCode(ctx context.Context, path string) (int, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.URL+path, nil)
	if err != nil {
		return 0, err
	}
	resp, err := c.HTTP.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	return resp.StatusCode, nil
}

// CloseIdleConnections closes the connections that are not in use.
func (c Client) CloseIdleConnections() { utilnet.CloseIdleConnectionsFor(c.HTTP.Transport) }
