package holdfastcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

func newImage(g *global) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "image",
		Aliases: []string{"images"},
		Short:   "Load, list and remove the node's images",
		Example: `  docker save registry.example/app:1 | sudo holdfast image load
  sudo holdfast image ls
  sudo holdfast image rm registry.example/app:1`,
		Args: cli.NoCommand,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(newImageLoad(g), newImageList(g), newImageRemove(g), newImagePrune(g), newImageExport())
	return cmd
}

// An imageStore is the private containerd of a running node.
type imageStore struct {
	*runtimehost.Host
	node *control.Client
	in   *instance.Instance
	// archives maps an image's name to the path of its archive in the node's images directory.
	archives map[string]string
}

func openImageStore(cmd *cobra.Command, g *global) (*imageStore, error) {
	in, err := g.open()
	if err != nil {
		return nil, &exitError{exitNotRunning, err}
	}
	if err := cli.NeedRoot(cmd); err != nil {
		return nil, err
	}

	saved, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return nil, err
	}
	if external := saved.ContainerRuntimeEndpoint; external != "" {
		return nil, fmt.Errorf("this node uses the external runtime at %s: manage its images with crictl or that runtime's own client", external)
	}
	report, err := fetchReport(cmd.Context(), in)
	if err != nil {
		return nil, err
	}
	if report.PID == 0 {
		return nil, &exitError{exitNotRunning, fmt.Errorf("%w: start it with %q", control.ErrNotRunning, in.UpCommand())}
	}

	cfg := nodeconfig.RuntimeHost(in, slog.New(slog.DiscardHandler), nil)
	cfg.RuntimeDir, err = runtimehost.FindRuntimeDir()
	if err != nil {
		return nil, err
	}
	s := &imageStore{
		Host:     runtimehost.New(cfg),
		node:     control.NewClient(in.ControlSocket()),
		in:       in,
		archives: map[string]string{},
	}
	for _, archive := range report.Images {
		for _, name := range archive.Names {
			s.archives[name] = in.Path("images", archive.File)
		}
	}
	return s, nil
}

// importedImages returns the names of the images that were loaded or come from an archive. It returns
// none if the node's runtime is external or does not respond.
func importedImages(cmd *cobra.Command, g *global, in *instance.Instance) []string {
	s, err := openImageStore(cmd, g)
	if err != nil {
		names, _ := runtimehost.LoadedSince(in.Root, time.Time{}) // The usual cause is that the node is stopped.
		return names
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), apiTimeout)
	defer cancel()
	images, _ := s.ListImages(ctx)
	apps, _ := s.node.Applications(ctx)
	var names []string
	for _, image := range runtimehost.LoadedImages(images, control.ImagesInUse(apps)) {
		names = append(names, image.Name)
	}
	return names
}

func newImageLoad(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "load [FILE...]",
		Short: "Import images from archives or standard input",
		Long: `Imports the images of Docker or OCI archives, plain or compressed with gzip or
zstd, and returns when pods can use them. Without FILE, or with "-", it reads
standard input.

An image replaces any other of the same name. It is exempt from garbage
collection until it is replaced or removed with "holdfast image rm".`,
		Example: `  docker save registry.example/app:1 | sudo holdfast image load
  sudo holdfast image load app.tar.zst`,
		RunE: func(cmd *cobra.Command, files []string) error {
			if len(files) == 0 {
				files = []string{"-"}
			}
			if isTerminal(cmd.InOrStdin()) && slices.Contains(files, "-") {
				return errors.New("cannot read an archive from a terminal: name a file, or pipe one in")
			}
			s, err := openImageStore(cmd, g)
			if err != nil {
				return err
			}
			for _, file := range files {
				if err := s.load(cmd, file); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

func (s *imageStore) load(cmd *cobra.Command, file string) error {
	source := cmd.InOrStdin()
	name := "standard input"
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return err
		}
		defer f.Close()
		source = f
		name = file
	}

	stderr := cli.Escape(cmd.ErrOrStderr())
	fmt.Fprintln(stderr, "importing from "+name)
	archive, err := s.LoadImages(cmd.Context(), source)
	if errors.Is(err, ociimage.ErrNoName) {
		err = fmt.Errorf("%w; save it by its name, such as: docker save registry.example/app:1", err)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}

	var refs []string
	for _, image := range archive.Images {
		fmt.Fprintln(cmd.OutOrStdout(), "Loaded "+image.Ref)
		refs = slices.Concat(refs, []string{image.Ref}, image.DigestRefs())
	}
	if archive.Unnamed > 0 {
		fmt.Fprintf(stderr, "warning: skipped %d images without a full name\n", archive.Unnamed)
	}
	if err := s.node.ImagesLoaded(cmd.Context(), refs); err != nil {
		fmt.Fprintf(stderr, "warning: pods that wait for these images start only at their next attempt: %v\n", err)
	}
	return nil
}

func newImageList(g *global) *cobra.Command {
	var format cli.Format
	cmd := &cobra.Command{
		Use:     "ls",
		Aliases: []string{"list"},
		Short:   "List the node's images",
		Long: `Lists the images of the node's container runtime, and the applications, workloads
and pods that use each. The column RETAINED marks an image that is exempt from
garbage collection and from "holdfast image prune": it is built in, was loaded, or
comes from the images directory. In JSON, that is the key "pinned".`,
		Example: "  sudo holdfast image ls\n  sudo holdfast image ls -o wide",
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
				fmt.Fprintf(cli.Escape(cmd.ErrOrStderr()), "warning: %v\n", err)
			}
			listed := make([]listedImage, len(images))
			for i, image := range images {
				listed[i] = listedImage{StoredImage: image, UsedBy: users[image.ID]}
			}
			if done, err := format.Data(cmd.OutOrStdout(), listed); done {
				return err
			}
			return s.print(cmd.OutOrStdout(), listed, format == cli.Wide)
		},
	}
	cmd.Flags().VarP(&format, "output", "o", "output format")
	return cmd
}

// A listedImage is a row of "holdfast image ls". Its JSON keys are a public interface.
type listedImage struct {
	runtimehost.StoredImage
	// UsedBy is nil if the users are unknown.
	UsedBy []string `json:"usedBy"`
}

func (s *imageStore) print(w io.Writer, images []listedImage, wide bool) error {
	headers := []string{"name", "id", "size", "retained", "archive"}
	if wide {
		headers = append(headers, "digests")
	}
	grid := cli.NewGrid(w, append(headers, "used by")...)
	for _, image := range images {
		id := fmt.Sprintf("%.12s", strings.TrimPrefix(image.ID, "sha256:"))
		_, archive := filepath.Split(s.archives[image.Name])
		users := strings.Join(image.UsedBy, ",")
		if image.UsedBy != nil && users == "" && image.Name != runtimehost.PauseImage {
			users = "(unused)"
		}
		cells := []any{image.Name, id, cli.Size(image.Size), image.Pinned, archive, strings.Join(image.Digests, ",")}
		grid.Row(append(cells[:len(headers)], users)...)
	}
	return grid.Flush()
}
