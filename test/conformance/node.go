package conformance

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/network/clusterdns"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

// NodeName is the name of the node under test.
const NodeName = "conformance"

// A Node is a standalone Holdfast node under test.
type Node struct {
	Binary string // path of holdfast
	Root   string // root directory
	// Mirror is the URL of a registry that serves the test images.
	Mirror string
	// ResolvConf replaces the host's resolv.conf, unless it is empty.
	ResolvConf string
	// Disks is the section disks of the configuration, or nil.
	Disks map[string]any

	Access Access // set by Start and Connect
}

// Access holds the endpoints and credentials of a node.
type Access struct {
	Endpoint   string // CRI endpoint
	Host       string // API server URL
	Token      string // an administrator's bearer token
	Kubeconfig string // path of an administrator's kubeconfig; not for a Joined node
	Domain     string // the cluster's DNS domain; a Joined node has none
}

// testHandler is the runtime handler that the RuntimeClass tests require.
const testHandler = "test-handler"

// writeConfig writes the node's configuration file and returns its path.
func (n *Node) writeConfig() (path string, err error) {
	runc, err := filepath.Abs(filepath.Join(filepath.Dir(n.Binary), "runtime", "runc"))
	if err != nil {
		return "", err
	}
	text, err := yaml.Marshal(map[string]any{
		"apiVersion": "holdfast.dev/v1alpha1", "kind": "NodeConfiguration",
		"nodeName": NodeName, "apiPort": 0, "kubeletPort": 0,
		"kubelet": map[string]any{"resolvConf": n.ResolvConf},
		"images": map[string]any{"mirrors": []any{map[string]any{
			"registry": "registry.k8s.io", "endpoints": []any{map[string]any{"url": n.Mirror}},
		}}},
		"disks":           n.Disks,
		"runtimeHandlers": []any{map[string]any{"name": testHandler, "binary": runc}},
	})
	if err != nil {
		return "", err
	}
	path = filepath.Join(n.Root, "node.yaml")
	return path, os.WriteFile(path, text, 0o600)
}

// Start starts the node in an empty root directory, with the images preloaded, and
// waits until it is ready.
func (n *Node) Start(ctx context.Context, images []ociimage.Image) error {
	if err := writeImages(filepath.Join(n.Root, "images"), images); err != nil {
		return err
	}
	config, err := n.writeConfig()
	if err != nil {
		return err
	}
	if _, err := n.holdfast(ctx, "up", "--detach", "--config", config); err != nil {
		return err
	}
	if err := n.awaitImages(ctx, images); err != nil {
		return fmt.Errorf("wait for the import of the images: %w", err)
	}
	return n.Connect(ctx)
}

// importTimeout bounds the import of all test images.
const importTimeout = 15 * time.Minute

// awaitImages waits until the node has imported the images. The node is ready before that, but its containers
// would wait for the import, and the first tests would time out.
func (n *Node) awaitImages(ctx context.Context, images []ociimage.Image) error {
	return wait.PollUntilContextTimeout(ctx, 5*time.Second, importTimeout, true, func(ctx context.Context) (bool, error) {
		listed, err := n.holdfast(ctx, "image", "ls", "-o", "json")
		isMissing := func(image ociimage.Image) bool { return !bytes.Contains(listed, []byte(strconv.Quote(image.Refs[0]))) }
		return !slices.ContainsFunc(images, isMissing), err
	})
}

// Connect sets Access for a running node.
func (n *Node) Connect(ctx context.Context) error {
	in, err := instance.Open(n.Root)
	if err != nil {
		return err
	}
	n.Access.Endpoint, n.Access.Domain = "unix://"+in.Run("containerd.sock"), clusterdns.Domain
	text, err := n.holdfast(ctx, "kubeconfig", "--user", "conformance", "--role", "cluster-admin", "--expires", "24h")
	if err != nil {
		return err
	}
	access, err := clientcmd.RESTConfigFromKubeConfig(text)
	if err != nil {
		return fmt.Errorf("parse the node's kubeconfig: %w", err)
	}
	n.Access.Host, n.Access.Token = access.Host, access.BearerToken
	n.Access.Kubeconfig = filepath.Join(n.Root, "conformance.kubeconfig")
	return os.WriteFile(n.Access.Kubeconfig, text, 0o600)
}

// Remove copies the node's log to logFile and uninstalls the node, if it was ever
// created. The caller removes the root directory.
func (n *Node) Remove(ctx context.Context, logFile string) error {
	if _, err := instance.Open(n.Root); errors.Is(err, instance.ErrNone) {
		return nil
	}
	log, err := os.ReadFile(filepath.Join(n.Root, "logs", "holdfast.log"))
	if err == nil {
		err = os.WriteFile(logFile, log, 0o644)
	}
	_, uninstallErr := n.holdfast(ctx, "uninstall", "--yes")
	return errors.Join(err, uninstallErr)
}

// holdfast runs a command on the node and returns its standard output.
func (n *Node) holdfast(ctx context.Context, command string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, n.Binary, append([]string{"--root-dir", n.Root, command}, args...)...)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return nil, errors.Join(fmt.Errorf("holdfast %s: %w", command, err), errors.New(stderr.String()))
	}
	return stdout.Bytes(), nil
}
