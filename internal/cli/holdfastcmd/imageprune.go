package holdfastcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

func newImagePrune(g *global) *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "prune",
		Short: "Remove the pulled images that nothing uses",
		Long: `Removes the images that "holdfast image ls" lists as unused. An application
uses the images of its applied revision, even while it is stopped, those of its
last good revision, and those that its files name.

An image that you have loaded may be in no registry, so only "holdfast image rm"
removes it.

The command also removes the layers of interrupted downloads, which the node keeps
so that a later pull can resume. Downloads in progress continue.`,
		Example: "  sudo holdfast image prune --dry-run\n  sudo holdfast image prune",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := openImageStore(cmd, g)
			if err != nil {
				return err
			}
			images, err := s.ListImages(cmd.Context())
			if err != nil {
				return err
			}
			users, err := s.imageUsers(cmd.Context(), images)
			if err != nil {
				return fmt.Errorf(`%w; "holdfast image rm IMAGE" works without that`, err)
			}
			errImages := s.prune(cmd, unusedImages(images, users), dryRun)
			s.pruneDownloads(cmd, dryRun)
			return errImages
		},
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only list what would be removed")
	return cmd
}

// imageUsers returns the applications and workloads that need each image, by its ID.
func (s *imageStore) imageUsers(ctx context.Context, images []runtimehost.StoredImage) (map[string][]string, error) {
	objects, apps, err := s.listUsers(ctx)
	if err != nil {
		return nil, fmt.Errorf("cannot check which images are used: %w", err)
	}

	refs := map[string][]string{}
	for _, image := range images {
		refs[image.ID] = append(refs[image.ID], image.ID, image.Name)
		refs[image.ID] = append(refs[image.ID], image.Digests...)
	}
	users := map[string][]string{}
	for id := range refs {
		users[id] = workloads.UsersOfImage(refs[id], objects, apps)
	}
	return users, nil
}

// unusedImages returns the images that have no user, and are not exempt from garbage collection.
func unusedImages(images []runtimehost.StoredImage, users map[string][]string) (unused []runtimehost.StoredImage) {
	for _, image := range images {
		if !image.Pinned && len(users[image.ID]) == 0 {
			unused = append(unused, image)
		}
	}
	return unused
}

func (s *imageStore) prune(cmd *cobra.Command, unused []runtimehost.StoredImage, dryRun bool) error {
	out := cli.Escape(cmd.OutOrStdout())
	if len(unused) == 0 {
		fmt.Fprintln(out, "No pulled image is unused.")
	}
	var errs []error
	for _, image := range unused {
		name := cmp.Or(image.Name, image.ID)
		if dryRun {
			fmt.Fprintf(out, "Would remove %s (%v)\n", name, cli.Size(image.Size))
		} else if err := s.remove(cmd, name, workloads.ImageGuard{Objects: &workloads.Objects{}}); err != nil {
			errs = append(errs, fmt.Errorf("remove %s: %w", name, err))
		}
	}
	return errors.Join(errs...)
}

// pruneDownloads removes the layers of interrupted downloads. A failure is only a warning, because those layers
// expire anyway.
func (s *imageStore) pruneDownloads(cmd *cobra.Command, dryRun bool) {
	switch bytes, err := s.node.PruneDownloads(cmd.Context(), dryRun); {
	case err != nil:
		fmt.Fprintf(cli.Escape(cmd.ErrOrStderr()), "warning: cannot remove the layers of interrupted downloads: %v\n", err)
	case bytes == 0:
	case dryRun:
		fmt.Fprintf(cmd.OutOrStdout(), "Would remove the layers of interrupted downloads (%s)\n", units.Size(bytes))
	default:
		fmt.Fprintf(cmd.OutOrStdout(), "Removed the layers of interrupted downloads (%s)\n", units.Size(bytes))
	}
}
