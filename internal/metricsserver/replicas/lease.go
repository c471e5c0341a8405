package replicas

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/apiclient"
)

const (
	// annotationPrefix followed by an id is the key of a member's annotation.
	annotationPrefix = "replica.metrics.holdfast.dev/"
	requestTimeout   = 10 * time.Second
)

var (
	errForbidden = errors.New("forbidden")
	errNotFound  = errors.New("not found")
)

// A member is a replica's entry in the Lease.
type member struct {
	Name    string `json:"name"`
	Address string `json:"address"` // host:port
}

// A lease is the list of replicas. It is a single object so that RBAC can grant it by name; access
// to all Leases in kube-system would include the control plane's leader elections.
type lease struct {
	name   types.NamespacedName
	url    *url.URL
	client *http.Client
}

// leaseObject is the subset of a Lease that is used. A typed client would link every API group.
type leaseObject struct {
	APIVersion string `json:"apiVersion,omitempty"`
	Kind       string `json:"kind,omitempty"`
	Metadata   struct {
		Name        string             `json:"name,omitempty"`
		Annotations map[string]*string `json:"annotations,omitempty"`
	} `json:"metadata"`
	Message string `json:"message,omitempty"` // set if the response is a Status
}

func newLease(api apiclient.Client, name types.NamespacedName) (*lease, error) {
	server, err := url.Parse(api.URL)
	if err != nil {
		return nil, err
	}
	u := server.JoinPath("apis/coordination.k8s.io/v1/namespaces", name.Namespace, "leases", name.Name)
	u.RawQuery = "fieldManager=holdfast-metrics-server"
	return &lease{name, u, api.HTTP}, nil
}

// update sets the given members, removes those that are nil, and returns all members. A no-op patch
// causes no etcd write, so update also serves to poll the Lease.
func (l *lease) update(ctx context.Context, changes map[id]*member) (map[id]member, error) {
	var patch leaseObject
	patch.Metadata.Annotations = map[string]*string{}
	addsMember := false
	for replica, m := range changes {
		var value *string
		if m != nil {
			text, err := json.Marshal(m)
			if err != nil {
				return nil, err
			}
			value = new(string(text))
			addsMember = true
		}
		patch.Metadata.Annotations[annotationPrefix+string(replica)] = value
	}

	result, err := l.patch(ctx, types.MergePatchType, &patch)
	if errors.Is(err, errNotFound) && addsMember {
		// Create the Lease by server-side apply. Unlike POST, apply has the name in the URL, where RBAC
		// sees it.
		empty := leaseObject{APIVersion: "coordination.k8s.io/v1", Kind: "Lease"}
		empty.Metadata.Name = l.name.Name
		_, err = l.patch(ctx, types.ApplyYAMLPatchType, &empty)
		if err == nil {
			result, err = l.patch(ctx, types.MergePatchType, &patch)
		}
	}

	if err != nil {
		return nil, fmt.Errorf("patch Lease %s: %w", l.name, err)
	}
	members := map[id]member{}
	for key, value := range result.Metadata.Annotations {
		replica, isMember := strings.CutPrefix(key, annotationPrefix)
		if !isMember || value == nil {
			continue
		}
		var m member
		if err := json.Unmarshal([]byte(*value), &m); err != nil || m.Address == "" {
			continue
		}
		members[id(replica)] = m
	}
	return members, nil
}

func (l *lease) patch(ctx context.Context, kind types.PatchType, patch *leaseObject) (*leaseObject, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	body, err := json.Marshal(patch)
	if err != nil {
		return nil, err
	}

	request, err := http.NewRequestWithContext(ctx, http.MethodPatch, l.url.String(), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", string(kind))
	response, err := l.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	var result leaseObject
	err = json.NewDecoder(response.Body).Decode(&result)
	switch response.StatusCode {
	case http.StatusOK, http.StatusCreated:
		return &result, err
	case http.StatusForbidden:
		return nil, fmt.Errorf("%w: add the rule {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [%s], verbs: [create, patch]} to a Role of the metrics server in %s",
			errForbidden, l.name.Name, l.name.Namespace)
	case http.StatusNotFound:
		return nil, fmt.Errorf("%w: %s", errNotFound, result.Message)
	default:
		return nil, fmt.Errorf("%s: %s", response.Status, result.Message)
	}
}
