package main

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	v1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// podmanIdle is the idle period of Podman, which has no periodic work to wait for.
const podmanIdle = 10 * time.Second

// podman is `podman kube play` as the distribution configures it. It has no daemon.
type podman struct{}

func (podman) start(ctx context.Context, _ context.CancelCauseFunc) error {
	_, err := output(ctx, "podman", "load", "--input", demoArchive)
	return err
}

// run starts one command for each CPU, because a command starts its pods one after the other.
func (podman) run(ctx context.Context, pods []*v1.Pod) error {
	var commands errgroup.Group
	for share := range slices.Chunk(pods, (len(pods)+runtime.NumCPU()-1)/runtime.NumCPU()) {
		commands.Go(func() error { return play(ctx, share) })
	}
	return commands.Wait()
}

func play(ctx context.Context, pods []*v1.Pod) error {
	var documents []string
	for _, pod := range pods {
		document, err := yaml.Marshal(pod)
		if err != nil {
			return err
		}
		documents = append(documents, string(document))
	}
	file := pods[0].Name + ".yaml"
	if err := os.WriteFile(file, []byte(strings.Join(documents, "---\n")), 0o600); err != nil {
		return err
	}
	_, err := output(ctx, "podman", "kube", "play", file)
	return err
}

func (podman) addresses(ctx context.Context, pods []*v1.Pod) ([]string, error) {
	args := []string{"container", "inspect", "--format={{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"}
	for _, pod := range pods {
		args = append(args, pod.Name+"-"+pod.Spec.Containers[0].Name)
	}
	out, err := output(ctx, "podman", args...)
	if err != nil {
		return nil, err
	}
	addresses := strings.Fields(string(out))
	if len(addresses) != len(pods) {
		return nil, fmt.Errorf("%d of %d new pods have an address", len(addresses), len(pods))
	}
	return addresses, nil
}
