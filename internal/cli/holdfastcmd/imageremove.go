package holdfastcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

func newImageRemove(g *global) *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:     "rm IMAGE...",
		Aliases: []string{"remove"},
		Short:   "Remove images",
		Long: `Removes images, by name or ID. Of an image with several tags, only the named tag
is removed. Built-in images, images from the images directory and images of
running containers cannot be removed.

A loaded image that a pod or workload needs for its next start is removed only
with --force. For an image that was pulled, the command warns instead. It also
warns if an application needs the image for its files or for a rollback.`,
		Example: "  sudo holdfast image rm registry.example/app:1",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, names []string) error {
			s, err := openImageStore(cmd, g)
			if err != nil {
				return err
			}
			images, err := s.ListImages(cmd.Context())
			if err != nil {
				return err
			}
			guard := workloads.ImageGuard{Pinned: runtimehost.PinnedReferences(images), Force: force}
			guard.Objects, guard.Applications, err = s.listUsers(cmd.Context())
			if err != nil {
				// Removing images may be what a node with a full disk needs to serve its API again.
				fmt.Fprintf(cli.Escape(cmd.ErrOrStderr()), "warning: cannot check which workloads need these images: %v\n", err)
				guard.Objects = cmp.Or(guard.Objects, &workloads.Objects{})
			}

			var errs []error
			for _, name := range names {
				if err := s.remove(cmd, name, guard); err != nil {
					errs = append(errs, fmt.Errorf("remove %s: %w", name, err))
				}
			}
			return errors.Join(errs...)
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "remove a loaded image even if a workload needs it")
	return cmd
}

// listUsers returns everything that can use an image.
func (s *imageStore) listUsers(ctx context.Context) (*workloads.Objects, []control.Application, error) {
	config, err := s.in.AdminConfig()
	if err != nil {
		return nil, nil, err
	}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	objects, err := workloads.List(ctx, client, nil)
	if err != nil {
		return nil, nil, err
	}
	apps, err := s.node.Applications(ctx)
	return objects, apps, err
}

func (s *imageStore) remove(cmd *cobra.Command, name string, guard workloads.ImageGuard) error {
	var warnings []string
	err := s.RemoveImage(cmd.Context(), name, func(ref string) error {
		if path, ok := s.archives[ref]; ok {
			return fmt.Errorf("the node would import it again from %s: remove that file first", path)
		}
		warning, err := guard.Check(ref)
		if warning != "" {
			warnings = append(warnings, warning)
		}
		return err
	})
	if err != nil {
		return err
	}
	fmt.Fprintln(cli.Escape(cmd.OutOrStdout()), "Removed "+name)
	for _, warning := range warnings {
		fmt.Fprintln(cli.Escape(cmd.ErrOrStderr()), "warning: "+warning)
	}
	return nil
}
