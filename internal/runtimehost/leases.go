package runtimehost

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
)

// This file has the calls of containerd's leases and content services. Their messages are encoded by hand, for
// the reason given at Snapshotter. A lease protects content from containerd's garbage collector, and an ingest
// is a blob that is still being written.

const (
	leasesService  = "/containerd.services.leases.v1.Leases/"
	contentService = "/containerd.services.content.v1.Content/"

	// pullLeasePrefix begins the ID of each lease that Holdfast gives to a pull.
	pullLeasePrefix = "holdfast-pull-"
	day             = 24 * time.Hour
)

// pullLease returns the ID and the expiry of the lease for the pulls of an image that begin at a time. A lease
// cannot be extended, so each day has its own, which outlasts the next day.
func pullLease(image string, at time.Time) (id string, expires time.Time) {
	today := at.UTC().Truncate(day)
	return fmt.Sprintf("%s%.16x-%s", pullLeasePrefix, sha256.Sum256([]byte(image)), today.Format(time.DateOnly)), today.Add(2 * day)
}

// A contentStore is a client of containerd's leases and content in the CRI namespace.
type contentStore struct{ conn grpc.ClientConnInterface }

// call returns the encoded response to a request.
func (s contentStore) call(ctx context.Context, method string, request *emptypb.Empty) ([]byte, error) {
	var response emptypb.Empty
	err := s.conn.Invoke(inNamespace(ctx), method, request, &response)
	return response.ProtoReflect().GetUnknown(), err
}

// createLease creates a lease unless it exists.
func (s contentStore) createLease(ctx context.Context, id string, expires time.Time) error {
	const labelsField = 3
	label := stringsMessage("containerd.io/gc.expire", expires.Format(time.RFC3339))
	request := stringsMessage(id)
	encoded := protowire.AppendTag(request.ProtoReflect().GetUnknown(), labelsField, protowire.BytesType)
	request.ProtoReflect().SetUnknown(protowire.AppendBytes(encoded, label.ProtoReflect().GetUnknown()))

	if _, err := s.call(ctx, leasesService+"Create", request); err != nil && status.Code(err) != codes.AlreadyExists {
		return fmt.Errorf("create the lease %s: %w", id, err)
	}
	return nil
}

// deleteLease deletes a lease if it exists.
func (s contentStore) deleteLease(ctx context.Context, id string) error {
	if _, err := s.call(ctx, leasesService+"Delete", stringsMessage(id)); err != nil && status.Code(err) != codes.NotFound {
		return fmt.Errorf("delete the lease %s: %w", id, err)
	}
	return nil
}

// pullLeases returns the IDs of the leases of all pulls, including the interrupted ones.
func (s contentStore) pullLeases(ctx context.Context) ([]string, error) {
	response, err := s.call(ctx, leasesService+"List", stringsMessage())
	if err != nil {
		return nil, fmt.Errorf("list the leases: %w", err)
	}

	const leasesField, idField = 1, 1
	var ids []string
	for _, lease := range fieldValues(response, leasesField) {
		if id := stringField(lease, idField); strings.HasPrefix(id, pullLeasePrefix) {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// abortIngest discards what has been written of a blob.
func (s contentStore) abortIngest(ctx context.Context, ref string) error {
	if _, err := s.call(ctx, contentService+"Abort", stringsMessage(ref)); err != nil && status.Code(err) != codes.NotFound {
		return fmt.Errorf("abort the ingest %s: %w", ref, err)
	}
	return nil
}

// abortIngests discards those incomplete blobs of a lease that match.
func (s contentStore) abortIngests(ctx context.Context, lease string, matches func(ref string) bool) error {
	resources, err := s.resources(ctx, lease)
	if err != nil {
		return err
	}
	var errs []error
	for _, resource := range resources {
		if resource.kind == "ingests" && matches(resource.id) {
			errs = append(errs, s.abortIngest(ctx, resource.id))
		}
	}
	return errors.Join(errs...)
}

// A leasedResource is a blob, an ingest or a snapshot that a lease keeps.
type leasedResource struct{ id, kind string }

func (s contentStore) resources(ctx context.Context, lease string) ([]leasedResource, error) {
	response, err := s.call(ctx, leasesService+"ListResources", stringsMessage(lease))
	if err != nil {
		return nil, fmt.Errorf("list the resources of the lease %s: %w", lease, err)
	}

	const resourcesField, idField, typeField = 1, 1, 2
	var resources []leasedResource
	for _, resource := range fieldValues(response, resourcesField) {
		resources = append(resources, leasedResource{id: stringField(resource, idField), kind: stringField(resource, typeField)})
	}
	return resources, nil
}

// leasedBlobs sums up the blobs of a lease.
type leasedBlobs struct {
	// written is the number of bytes that have been written, and total is the full size.
	written, total int64
	// unfinished is the number of incomplete blobs.
	unfinished int
}

// measure sums up the blobs of a lease. A pull opens the ingests of all layers that the node lacks at once, even
// with a limit on connections, so the size is known as soon as it has the image's configuration.
func (s contentStore) measure(ctx context.Context, lease string) (blobs leasedBlobs, err error) {
	resources, err := s.resources(ctx, lease)
	if err != nil {
		return leasedBlobs{}, err
	}

	seen := map[string]bool{}
	for _, resource := range resources {
		id, kind := resource.id, resource.kind
		digest := id[strings.LastIndexAny(id, "-@")+1:] // an ingest is named like layer-DIGEST
		if (kind != "content" && kind != "ingests") || seen[digest] {
			continue
		}
		seen[digest] = true

		offset, size, err := s.measureBlob(ctx, id, digest)
		if err != nil {
			return leasedBlobs{}, fmt.Errorf("measure the blob %s: %w", digest, err)
		}
		blobs.written += offset
		blobs.total += size
		if offset < size {
			blobs.unfinished++
		}
	}
	return blobs, nil
}

// measureBlob returns the offset and the size of the ingest ref, or else those of the complete blob, or else zeros.
func (s contentStore) measureBlob(ctx context.Context, ref, digest string) (offset, size int64, err error) {
	const resultField = 1
	if ref != digest {
		const offsetField, totalField = 4, 5
		response, err := s.call(ctx, contentService+"Status", stringsMessage(ref))
		if status.Code(err) != codes.NotFound {
			ingest := []byte(stringField(response, resultField))
			return int64(numberField(ingest, offsetField)), int64(numberField(ingest, totalField)), err
		}
	}

	const sizeField = 2
	response, err := s.call(ctx, contentService+"Info", stringsMessage(digest))
	if status.Code(err) == codes.NotFound {
		return 0, 0, nil
	}
	size = int64(numberField([]byte(stringField(response, resultField)), sizeField))
	return size, size, err
}

// stringField returns the value of a string or message field, which is "" if it is absent.
func stringField(message []byte, field protowire.Number) (s string) {
	for _, value := range fieldValues(message, field) {
		s = string(value)
	}
	return s
}
