package runtimehost

import (
	"context"
	"errors"
	"fmt"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
)

const (
	snapshotsService = "/containerd.services.snapshots.v1.Snapshots/"
	// snapshotter is the name of the snapshotter that config.toml.tmpl selects.
	snapshotter = "overlayfs"
)

// A Snapshotter measures the layers of containerd's images and containers on request. containerd's own
// periodic measurement is all but disabled. Its methods may be called concurrently.
//
// The four messages that it needs are encoded here, as the unknown fields of an empty message, because
// containerd's API module would link ttrpc and a second logging library.
type Snapshotter struct{ conn grpc.ClientConnInterface }

// NewSnapshotter returns a Snapshotter that uses a connection to containerd.
func NewSnapshotter(conn grpc.ClientConnInterface) *Snapshotter { return &Snapshotter{conn} }

// Snapshots returns the keys of all layers. The key of a container's writable layer is the
// container's ID.
func (s *Snapshotter) Snapshots(ctx context.Context) ([]string, error) {
	ctx, cancel := context.WithCancel(inNamespace(ctx))
	defer cancel()
	stream, err := s.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, snapshotsService+"List")
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	if err := stream.SendMsg(stringsMessage(snapshotter)); err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	var keys []string
	for {
		var response emptypb.Empty
		err := stream.RecvMsg(&response)
		if errors.Is(err, io.EOF) {
			return keys, nil
		}
		if err != nil {
			return nil, fmt.Errorf("list snapshots: %w", err)
		}
		const infoField, nameField = 1, 1
		for _, info := range fieldValues(response.ProtoReflect().GetUnknown(), infoField) {
			for _, name := range fieldValues(info, nameField) {
				keys = append(keys, string(name))
			}
		}
	}
}

// SnapshotUsage returns the disk usage of a layer, or 0 if it was removed. containerd measures a
// writable layer by walking its files. For other layers it returns the recorded usage.
func (s *Snapshotter) SnapshotUsage(ctx context.Context, key string) (bytes, inodes uint64, err error) {
	var response emptypb.Empty
	err = s.conn.Invoke(inNamespace(ctx), snapshotsService+"Usage", stringsMessage(snapshotter, key), &response)
	if status.Code(err) == codes.NotFound {
		return 0, 0, nil
	}
	if err != nil {
		return 0, 0, fmt.Errorf("measure snapshot %s: %w", key, err)
	}
	const sizeField, inodesField = 1, 2
	usage := response.ProtoReflect().GetUnknown()
	return numberField(usage, sizeField), numberField(usage, inodesField), nil
}

func inNamespace(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "containerd-namespace", criNamespace)
}

// stringsMessage returns a message that has the values in its fields 1, 2 and so on.
func stringsMessage(values ...string) *emptypb.Empty {
	var encoded []byte
	number := protowire.MinValidNumber
	for _, value := range values {
		encoded = protowire.AppendTag(encoded, number, protowire.BytesType)
		encoded = protowire.AppendString(encoded, value)
		number++
	}
	message := new(emptypb.Empty)
	message.ProtoReflect().SetUnknown(encoded)
	return message
}

// fieldValues returns the values of one field of an encoded message: the content of a string or a
// message, or the encoding of a number. It stops at malformed data.
func fieldValues(message []byte, field protowire.Number) [][]byte {
	var values [][]byte
	for len(message) > 0 {
		number, kind, length := protowire.ConsumeField(message)
		if length < 0 {
			break
		}
		_, _, tagLength := protowire.ConsumeTag(message)
		value := message[tagLength:length]
		if kind == protowire.BytesType {
			value, _ = protowire.ConsumeBytes(value)
		}
		if number == field {
			values = append(values, value)
		}
		message = message[length:]
	}
	return values
}

// numberField returns the value of an integer field, which is 0 if it is absent.
func numberField(message []byte, field protowire.Number) (n uint64) {
	for _, value := range fieldValues(message, field) {
		n, _ = protowire.ConsumeVarint(value)
	}
	return n
}
