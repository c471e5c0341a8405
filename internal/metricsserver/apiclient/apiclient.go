// Package apiclient is the little that the metrics server needs of a Kubernetes client.
// client-go's typed clients register every API group there is, which would take more
// memory than the samples of a hundred nodes.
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

// maxResponse bounds the answer to Create, in bytes.
const maxResponse = 1 << 20

// A Client reaches one API server. It may be used by many goroutines.
type Client struct {
	HTTP *http.Client // with the credentials
	URL  string       // such as https://10.96.0.1
}

// New returns the Client of a configuration. It does not connect.
func New(config *rest.Config) (Client, error) {
	base, _, err := rest.DefaultServerUrlFor(config)
	if err != nil {
		return Client{}, fmt.Errorf("address of the API server: %w", err)
	}
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return Client{}, fmt.Errorf("client of the API server: %w", err)
	}
	return Client{client, strings.TrimSuffix(base.String(), "/")}, nil
}

// Create posts object to the collection at path, and decodes the answer into it. A refusal
// is an *apierrors.StatusError.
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
	answer := json.NewDecoder(io.LimitReader(resp.Body, maxResponse))
	if resp.StatusCode == http.StatusCreated || resp.StatusCode == http.StatusOK {
		return answer.Decode(object)
	}
	status := metav1.Status{Code: int32(resp.StatusCode), Message: resp.Status}
	_ = answer.Decode(&status) // a proxy's own page adds nothing
	return &apierrors.StatusError{ErrStatus: status}
}

// CloseIdleConnections closes the connections that no request uses.
func (c Client) CloseIdleConnections() { utilnet.CloseIdleConnectionsFor(c.HTTP.Transport) }
