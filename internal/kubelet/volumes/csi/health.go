package csi

import (
	"context"
	"strings"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/protobuf/encoding/protowire"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// health returns the abnormal condition of a pod's volume: "" if it is healthy, or nil if the
// driver does not report health.
func (h *Host) health(ctx context.Context, d *driver, r *record, uid types.UID, id podvolumes.ID) *string {
	if !d.capabilities[spec.NodeServiceCapability_RPC_GET_VOLUME_HEALTH] {
		return nil
	}
	var abnormal *string
	err := h.call(ctx, d, "NodeGetVolumeHealth", func(ctx context.Context, c spec.NodeClient) error {
		resp, err := c.NodeGetVolumeHealth(ctx, &spec.NodeGetVolumeHealthRequest{
			VolumeId: r.Handle, VolumePublishPath: h.layout.target(uid, id), StagingTargetPath: h.stagingPath(d, r, id),
		})
		if err == nil {
			abnormal = new(describeHealth(resp.GetVolumeHealth().GetHealthStatuses()))
		}
		return err
	})
	if err != nil {
		h.cfg.Log.Debug("cannot get volume health", "podUID", uid, "volume", id.Dir, "err", err)
	}
	return abnormal
}

// healthNames maps CSI health statuses to their Kubernetes names.
var healthNames = map[spec.VolumeHealthErrorType]string{
	spec.VolumeHealthErrorType_DEGRADED:     "Degraded",
	spec.VolumeHealthErrorType_INACCESSIBLE: "Inaccessible",
	spec.VolumeHealthErrorType_DATA_LOSS:    "DataLoss",
}

// describeHealth formats health entries for users. Like upstream, it omits statuses from later CSI
// versions.
func describeHealth(entries []*spec.VolumeHealth_VolumeHealthEntry) string {
	var all []string
	for _, e := range entries {
		text, ok := healthNames[e.GetStatus()]
		if !ok {
			continue
		}
		if e.GetReason() != "" {
			text += " (" + e.GetReason() + ")"
		}
		if e.GetMessage() != "" {
			text += ": " + e.GetMessage()
		}
		all = append(all, text)
	}
	return strings.Join(all, "; ")
}

// Earlier CSI versions had a VolumeCondition in NodeGetVolumeStatsResponse, and deployed drivers still
// send it. These are the protobuf field numbers of the condition, and of the flag and the message in it.
const (
	conditionField = 2
	abnormalField  = 1
	messageField   = 2
)

// condition extracts the abnormal condition from the unknown fields of a
// NodeGetVolumeStatsResponse: "" if the volume is healthy, or nil if there is no such field.
func condition(unknown []byte) *string {
	var found *string
	eachField(unknown, func(number protowire.Number, _ uint64, message []byte) {
		if number != conditionField {
			return
		}
		abnormal := false
		text := ""
		eachField(message, func(number protowire.Number, value uint64, data []byte) {
			if number == abnormalField {
				abnormal = value != 0
			}
			if number == messageField {
				text = strings.ToValidUTF8(string(data), "\uFFFD")
			}
		})
		switch {
		case !abnormal:
			text = ""
		case text == "":
			text = "the driver gives no reason"
		}
		found = &text
	})
	return found
}

// eachField calls do for each field of an encoded protobuf message, with its value if it is a
// varint or bytes. It stops at the first malformed field.
func eachField(data []byte, do func(number protowire.Number, value uint64, bytes []byte)) {
	for len(data) > 0 {
		number, kind, n := protowire.ConsumeTag(data)
		if n < 0 {
			return
		}
		data = data[n:]
		var value uint64
		var bytes []byte
		switch kind {
		case protowire.VarintType:
			value, n = protowire.ConsumeVarint(data)
		case protowire.BytesType:
			bytes, n = protowire.ConsumeBytes(data)
		default:
			n = protowire.ConsumeFieldValue(number, kind, data)
		}
		if n < 0 {
			return
		}
		do(number, value, bytes)
		data = data[n:]
	}
}
