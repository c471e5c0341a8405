package runtimehost

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"

	contentapi "github.com/containerd/containerd/api/services/content/v1"
	leasesapi "github.com/containerd/containerd/api/services/leases/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// This file has the calls of containerd's leases and content services. A lease protects content from containerd's
// garbage collector, and an ingest is a blob that is still being written.

const (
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

func (s contentStore) leases() leasesapi.LeasesClient { return leasesapi.NewLeasesClient(s.conn) }

func (s contentStore) content() contentapi.ContentClient { return contentapi.NewContentClient(s.conn) }

// createLease creates a lease unless it exists.
func (s contentStore) createLease(ctx context.Context, id string, expires time.Time) error {
	request := &leasesapi.CreateRequest{ID: id, Labels: map[string]string{"containerd.io/gc.expire": expires.Format(time.RFC3339)}}
	if _, err := s.leases().Create(inNamespace(ctx), request); err != nil && status.Code(err) != codes.AlreadyExists {
		return fmt.Errorf("create the lease %s: %w", id, err)
	}
	return nil
}

// deleteLease deletes a lease if it exists.
func (s contentStore) deleteLease(ctx context.Context, id string) error {
	if _, err := s.leases().Delete(inNamespace(ctx), &leasesapi.DeleteRequest{ID: id}); err != nil && status.Code(err) != codes.NotFound {
		return fmt.Errorf("delete the lease %s: %w", id, err)
	}
	return nil
}

// pullLeases returns the IDs of the leases of all pulls, including the interrupted ones.
func (s contentStore) pullLeases(ctx context.Context) ([]string, error) {
	response, err := s.leases().List(inNamespace(ctx), &leasesapi.ListRequest{})
	if err != nil {
		return nil, fmt.Errorf("list the leases: %w", err)
	}

	var ids []string
	for _, lease := range response.GetLeases() {
		if id := lease.GetID(); strings.HasPrefix(id, pullLeasePrefix) {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// abortIngest discards what has been written of a blob.
func (s contentStore) abortIngest(ctx context.Context, ref string) error {
	if _, err := s.content().Abort(inNamespace(ctx), &contentapi.AbortRequest{Ref: ref}); err != nil && status.Code(err) != codes.NotFound {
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
		if resource.GetType() == "ingests" && matches(resource.GetID()) {
			errs = append(errs, s.abortIngest(ctx, resource.GetID()))
		}
	}
	return errors.Join(errs...)
}

// resources returns the blobs, ingests and snapshots that a lease keeps.
func (s contentStore) resources(ctx context.Context, lease string) ([]*leasesapi.Resource, error) {
	response, err := s.leases().ListResources(inNamespace(ctx), &leasesapi.ListResourcesRequest{ID: lease})
	if err != nil {
		return nil, fmt.Errorf("list the resources of the lease %s: %w", lease, err)
	}
	return response.GetResources(), nil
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
		id, kind := resource.GetID(), resource.GetType()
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
	ctx = inNamespace(ctx)
	if ref != digest {
		ingest, err := s.content().Status(ctx, &contentapi.StatusRequest{Ref: ref})
		if status.Code(err) != codes.NotFound {
			return ingest.GetStatus().GetOffset(), ingest.GetStatus().GetTotal(), err
		}
	}

	blob, err := s.content().Info(ctx, &contentapi.InfoRequest{Digest: digest})
	if status.Code(err) == codes.NotFound {
		return 0, 0, nil
	}
	size = blob.GetInfo().GetSize()
	return size, size, err
}
