package runtimehost

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/child"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

const (
	// pollPeriod is how often containerd is polled for readiness.
	pollPeriod = 20 * time.Millisecond
)

// connect returns a connection to containerd that is established on first use.
func (h *Host) connect() (*grpc.ClientConn, error) {
	return grpc.NewClient(h.Endpoint(),
		grpc.WithTransportCredentials(insecure.NewCredentials()), // a Unix socket that only root can open
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: pollPeriod, Multiplier: 1.2, MaxDelay: 200 * time.Millisecond},
			MinConnectTimeout: time.Second,
		}),
	)
}

// awaitReady waits until the runtime reports RuntimeReady and NetworkReady.
func awaitReady(ctx context.Context, conn *grpc.ClientConn, timeout time.Duration) error {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("containerd is not ready after %s", timeout))
	defer cancel()
	client := runtimeapi.NewRuntimeServiceClient(conn)
	tick := time.NewTicker(pollPeriod)
	defer tick.Stop()
	for {
		resp, err := client.Status(ctx, &runtimeapi.StatusRequest{}, grpc.WaitForReady(true))
		if status.Code(err) == codes.Unimplemented {
			return errNoCRI // permanent: plugins load only at startup
		}
		if err == nil {
			err = checkConditions(resp.GetStatus())
		}
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", context.Cause(ctx), err)
		case <-tick.C:
		}
	}
}

// errNoCRI is returned when containerd could not load its CRI plugin, usually because the
// underlying filesystem does not support overlayfs.
var errNoCRI = errors.New("containerd could not load its CRI plugin")

// checkConditions returns an error for each required runtime condition that is false.
func checkConditions(reported *runtimeapi.RuntimeStatus) error {
	if len(reported.GetConditions()) == 0 {
		return errors.New("the runtime reports no conditions")
	}
	var errs []error
	for _, c := range reported.GetConditions() {
		isRequired := c.GetType() == runtimeapi.RuntimeReady || c.GetType() == runtimeapi.NetworkReady
		if isRequired && !c.GetStatus() {
			errs = append(errs, fmt.Errorf("%s is false: %s: %s", c.GetType(), c.GetReason(), c.GetMessage()))
		}
	}
	return errors.Join(errs...)
}

// ensureImages imports the pause and demo images unless identical images are present.
func (h *Host) ensureImages(ctx context.Context, conn *grpc.ClientConn) error {
	images, err := bundledImages(os.DirFS(h.cfg.RuntimeDir))
	if err != nil {
		return fmt.Errorf("runtime directory %s: %w", h.cfg.RuntimeDir, err)
	}
	for _, img := range images {
		if err := h.ensureImage(ctx, runtimeapi.NewImageServiceClient(conn), img); err != nil {
			return fmt.Errorf("import %s: %w", img.Refs[0], err)
		}
	}
	return nil
}

// bundledImages returns the images that are built from binaries of the runtime directory. Their
// content determines their digests.
func bundledImages(runtimeDir fs.FS) ([]ociimage.Image, error) {
	pause, err := fs.ReadFile(runtimeDir, "pause")
	if err != nil {
		return nil, err
	}

	demo, err := fs.ReadFile(runtimeDir, "demo")
	if err != nil {
		return nil, err
	}

	dir := func(mode fs.FileMode) ociimage.File { return ociimage.File{Mode: fs.ModeDir | mode} }
	return []ociimage.Image{
		{
			Refs:       []string{PauseImage},
			Files:      map[string]ociimage.File{"/pause": {Mode: 0o755, Content: pause}},
			Entrypoint: []string{"/pause"},
		},
		{
			Refs: []string{DemoImage},
			Files: map[string]ociimage.File{
				"/demo": {Mode: 0o755, Content: demo},
				"/etc":  dir(0o755),
				"/tmp":  dir(0o777 | fs.ModeSticky),
			},
			Entrypoint: []string{"/demo"},
			Cmd:        []string{"serve"},
			Env:        []string{"PATH=/"},
		},
	}, nil
}

func (h *Host) ensureImage(ctx context.Context, client runtimeapi.ImageServiceClient, img ociimage.Image) error {
	var archive bytes.Buffer
	id, err := ociimage.Build(&archive, img)
	if err != nil {
		return err
	}

	ref := img.Refs[0]
	presentID, isPinned, err := image(ctx, client, ref)
	if err != nil {
		return err
	}
	if presentID == id && isPinned {
		return nil
	}

	if presentID != "" && presentID != id {
		// containerd has also pinned the old pause image under its ID, so it would never be collected.
		if err := h.Pin(ctx, presentID, false); err != nil {
			h.cfg.Log.Warn("cannot unpin a replaced image", "image", presentID, "err", err)
		}
	}
	h.cfg.Progress("importing the image " + ref)
	return h.importArchive(ctx, client, &archive, []ociimage.Named{{Ref: ref, IDs: []string{id}}})
}

// image returns the ID of the image named ref, or "" if there is none, and whether it is pinned.
func image(ctx context.Context, client runtimeapi.ImageServiceClient, ref string) (id string, pinned bool, err error) {
	resp, err := client.ImageStatus(ctx, &runtimeapi.ImageStatusRequest{Image: &runtimeapi.ImageSpec{Image: ref}})
	if err != nil {
		return "", false, err
	}
	return resp.GetImage().GetId(), resp.GetImage().GetPinned(), nil
}

// ctr runs containerd's client in the CRI namespace.
func (c Config) ctr(ctx context.Context, stdin io.Reader, args ...string) error {
	globalFlags := []string{"--address", c.socket(), "--namespace", criNamespace}
	cmd := exec.CommandContext(ctx, c.binary("ctr"), slices.Concat(globalFlags, args)...)
	cmd.Stdin = stdin
	out, err := child.CombinedOutput(cmd)
	if err != nil {
		return fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, withoutDeprecations(string(out)))
	}
	return nil
}

// withoutDeprecations removes the notices that ctr prints at every call, which would hide its error.
func withoutDeprecations(output string) string {
	var rest strings.Builder
	for line := range strings.Lines(output) {
		if !strings.Contains(line, `level=warning msg="DEPRECATION:`) {
			rest.WriteString(line)
		}
	}
	return strings.TrimSpace(rest.String())
}
