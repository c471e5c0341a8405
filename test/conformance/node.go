package conformance

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
)

// nodeName is the name of the node under test.
const nodeName = "conformance"

// A Node is a Holdfast node for upstream's tests to run against.
type Node struct {
	Binary string // holdfast
	Root   string // its root folder, empty
	// Mirror is the URL of a registry that has upstream's images.
	Mirror string

	Access Access // once it runs
}

// Access says how the tests reach a node.
type Access struct {
	Endpoint string // of its container runtime
	Host     string // of its API: https://…
	Token    string // of an administrator
}

// testHandler is the handler that tests of runtime classes want to be there.
const testHandler = "test-handler"

// writeConfig writes the node's configuration and returns the file.
func (n *Node) writeConfig() (path string, err error) {
	runc, err := filepath.Abs(filepath.Join(filepath.Dir(n.Binary), "runtime", "runc"))
	if err != nil {
		return "", err
	}
	text, err := yaml.Marshal(map[string]any{
		"apiVersion": "holdfast.dev/v1alpha1", "kind": "NodeConfiguration",
		"nodeName": nodeName, "apiPort": 0, "kubeletPort": 0,
		"images": map[string]any{"mirrors": []any{map[string]any{
			"registry": "registry.k8s.io", "endpoints": []any{map[string]any{"url": n.Mirror}},
		}}},
		"runtimeHandlers": []any{map[string]any{"name": testHandler, "binary": runc}},
	})
	if err != nil {
		return "", err
	}
	path = filepath.Join(n.Root, "node.yaml")
	return path, os.WriteFile(path, text, 0o600)
}

// Start starts the node in its empty folder, with the images, and waits until it
// is ready.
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
	return n.Connect(ctx)
}

// Connect learns how a node that runs is reached.
func (n *Node) Connect(ctx context.Context) error {
	in, err := instance.Open(n.Root)
	if err != nil {
		return err
	}
	n.Access.Endpoint = "unix://" + in.Run("containerd.sock")
	text, err := n.holdfast(ctx, "kubeconfig", "--user", "conformance", "--role", "cluster-admin", "--expires", "24h")
	if err != nil {
		return err
	}
	access, err := clientcmd.RESTConfigFromKubeConfig(text)
	if err != nil {
		return fmt.Errorf("access to the node's API: %w", err)
	}
	n.Access.Host, n.Access.Token = access.Host, access.BearerToken
	return nil
}

// Remove stops the node and removes it, after its log was copied to a file. What
// is left of its folder is the caller's. A node that never was is no error.
func (n *Node) Remove(ctx context.Context, logFile string) error {
	if _, err := instance.Open(n.Root); errors.Is(err, instance.ErrNone) {
		return nil
	}
	log, err := os.ReadFile(filepath.Join(n.Root, "logs", "holdfast.log"))
	if err == nil {
		err = os.WriteFile(logFile, log, 0o644)
	}
	_, removed := n.holdfast(ctx, "uninstall", "--yes")
	return errors.Join(err, removed)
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
