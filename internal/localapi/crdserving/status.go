package crdserving

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strings"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apiextensions "k8s.io/apiextensions-apiserver/pkg/apiserver"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
)

// statusTransport removes the schemas from the responses to the status updates of upstream's
// controllers. The naming controller retains the last hundred responses, and reads only their names.
type statusTransport struct {
	next http.RoundTripper
}

func (t statusTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := t.next.RoundTrip(r)
	if err != nil {
		return response, err
	}

	isProtobuf := response.Header.Get("Content-Type") == runtime.ContentTypeProtobuf
	if !isStatusUpdate(r) || response.StatusCode != http.StatusOK || !isProtobuf {
		return response, nil
	}

	original := response.Body
	defer original.Close()
	body, err := withoutSchemas(original)
	if err != nil {
		return nil, fmt.Errorf("read the response to a status update: %w", err)
	}

	response.Body = io.NopCloser(bytes.NewReader(body))
	response.ContentLength = int64(len(body))
	return response, nil
}

func isStatusUpdate(r *http.Request) bool {
	return r.Method == http.MethodPut && strings.HasPrefix(r.URL.Path, "/apis/"+apiextensionsv1.GroupName+"/") && strings.HasSuffix(r.URL.Path, "/status")
}

func withoutSchemas(body io.Reader) ([]byte, error) {
	data, err := io.ReadAll(body)
	if err != nil {
		return nil, err
	}
	codec := protobuf.NewSerializer(apiextensions.Scheme, apiextensions.Scheme)
	var crd apiextensionsv1.CustomResourceDefinition
	if err := runtime.DecodeInto(codec, data, &crd); err != nil {
		return nil, err
	}
	for i := range crd.Spec.Versions {
		crd.Spec.Versions[i].Schema = nil
	}
	return runtime.Encode(codec, &crd)
}
