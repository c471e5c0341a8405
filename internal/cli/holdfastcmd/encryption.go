package holdfastcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/encryption"
)

// An encryptionStatus is the output of "holdfast encryption status".
type encryptionStatus struct {
	Enabled   bool              `json:"enabled"`
	KeyFile   string            `json:"keyFile,omitempty"`
	ActiveKey keyring.ID        `json:"activeKey,omitempty"`
	OldKeys   []keyring.ID      `json:"oldKeys,omitempty"`
	KeyError  string            `json:"keyError,omitempty"`
	Copies    []encryption.Copy `json:"copies"`
}

func newEncryption(g *global) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "encryption",
		Short: "Show the encryption of Secrets at rest, and rotate its key",
		Long: `Manages the keys with which the node encrypts Secrets, snapshots and backups. To
turn encryption on, set security.encryptSecrets in the node's configuration.`,
		Example: "  holdfast encryption status\n  holdfast encryption rotate",
		Args:    cli.NoCommand,
		RunE:    func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(newEncryptionStatus(g), newEncryptionRotate(g), newEncryptionPrune(g))
	return cmd
}

// withEncryption returns the body of a command that acts on a node's encryption settings.
func withEncryption(g *global, run func(*cobra.Command, *instance.Instance, keyring.Settings) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, _ []string) error {
		in, err := openAsRoot(cmd, g)
		if err != nil {
			return err
		}
		settings, err := keyring.ReadSettings(in.Path("state"))
		if err != nil {
			return err
		}
		return run(cmd, in, settings)
	}
}

var errNotEncrypted = errors.New("the node does not encrypt its Secrets: set security.encryptSecrets in its configuration and restart it")

func newEncryptionStatus(g *global) *cobra.Command {
	var format cli.Format
	cmd := &cobra.Command{
		Use:   "status",
		Short: "List every copy of the node's Secrets and how it is encrypted",
		Long: `Reads the store, the saved manifests and the snapshots, and shows which of them
contain Secrets in plaintext and which keys the others need. The node may be stopped.
Backups are not listed, because the node does not know where they are.`,
		Example: "  holdfast encryption status\n  holdfast encryption status -o json",
		Args:    cobra.NoArgs,
		RunE: withEncryption(g, func(cmd *cobra.Command, in *instance.Instance, settings keyring.Settings) error {
			copies, err := encryption.Copies(in)
			if err != nil {
				return err
			}
			status := encryptionStatus{Enabled: settings.Encrypts(), KeyFile: settings.KeyFile, Copies: copies}
			if keys, err := keyring.Load(settings.KeyFile); err == nil {
				status.ActiveKey = keys.Active()
				// The first ID is that of the active key.
				status.OldKeys = keys.IDs()[1:]
			} else if settings.KeyFile != "" {
				status.KeyError = err.Error()
			}
			if done, err := format.Data(cmd.OutOrStdout(), status); done {
				return err
			}
			return status.print(cli.Escape(cmd.OutOrStdout()))
		}),
	}
	cmd.Flags().VarP(&format, "output", "o", "output format")
	return cmd
}

func (s encryptionStatus) print(out io.Writer) error {
	switch {
	case s.KeyError != "":
		fmt.Fprintf(out, "The key is unavailable: %s\n\n", s.KeyError)
	case s.Enabled:
		fmt.Fprintf(out, "Encryption is on, with key %s of %s.\n\n", s.ActiveKey, s.KeyFile)
	default:
		fmt.Fprint(out, "Encryption is off.\n\n")
	}
	grid := cli.NewGrid(out, "path", "kind", "secrets")
	for _, c := range s.Copies {
		var states []string
		if c.Plaintext {
			states = append(states, "PLAINTEXT")
		}
		for _, id := range c.Keys {
			states = append(states, s.describeKey(id))
		}
		if c.Error != "" {
			states = append(states, "unreadable: "+c.Error)
		}
		grid.Row(c.Path, string(c.Kind), cmp.Or(strings.Join(states, ", "), "none"))
	}
	return grid.Flush()
}

func (s encryptionStatus) describeKey(id keyring.ID) string {
	switch {
	case id == s.ActiveKey:
		return "active key"
	case slices.Contains(s.OldKeys, id):
		return "old key " + string(id)
	default:
		return "missing key " + string(id)
	}
}

func newEncryptionRotate(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "rotate",
		Short: "Encrypt the node's Secrets with a new key",
		Long: `Adds a new key to the key file, and waits until the node has rewritten its
Secrets with it. Nothing restarts. If the node is stopped or is interrupted, it
does the rest at its next start.

The old keys stay in the file, because snapshots and backups need them. See
"holdfast encryption prune".`,
		Example: "  holdfast encryption rotate",
		Args:    cobra.NoArgs,
		RunE: withEncryption(g, func(cmd *cobra.Command, in *instance.Instance, settings keyring.Settings) error {
			if !settings.Encrypts() {
				return errNotEncrypted
			}
			key, err := keyring.Rotate(settings.KeyFile)
			if err != nil {
				return err
			}
			out := cli.Escape(cmd.OutOrStdout())
			fmt.Fprintf(out, "Added key %s to %s. Update your copy of that file.\n", key, settings.KeyFile)
			fmt.Fprintln(out, "Waiting for the node to rewrite its Secrets; this takes up to a minute.")
			err = encryption.WaitForKey(cmd.Context(), in, key)
			switch {
			case errors.Is(err, control.ErrNotRunning):
				fmt.Fprintln(out, "The node is not running; it does so at its next start.")
			case err != nil:
				return fmt.Errorf("the rotation is incomplete, and the node keeps trying: %w", err)
			default:
				fmt.Fprintln(out, "The store and the saved manifests use the new key.")
			}
			return nil
		}),
	}
}

func newEncryptionPrune(g *global) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "prune",
		Short: "Remove the old keys that nothing on this node needs",
		Long: `Removes from the key file the old keys that neither the store, the saved manifests
nor any snapshot needs. A backup that was written with such a key can then be
restored only with an older copy of the key file.`,
		Example: "  holdfast encryption prune",
		Args:    cobra.NoArgs,
		RunE: withEncryption(g, func(cmd *cobra.Command, in *instance.Instance, settings keyring.Settings) error {
			if !settings.Encrypts() {
				return errNotEncrypted
			}
			return pruneKeys(cmd, in, settings.KeyFile, yes)
		}),
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return cmd
}

func pruneKeys(cmd *cobra.Command, in *instance.Instance, keyFile string, yes bool) error {
	pruning, err := encryption.PlanPruning(in, keyFile)
	if err != nil {
		return err
	}

	out := cli.Escape(cmd.OutOrStdout())
	for _, key := range pruning.Needed {
		fmt.Fprintf(out, "Key %s is retained: %s needs it.\n", key.ID, key.Path)
	}
	if len(pruning.Unused) == 0 {
		fmt.Fprintln(out, "No key can be removed.")
		return nil
	}

	question := fmt.Sprintf("This removes the keys %s. Backups that were written with them become unreadable.\nType \"yes\" to continue: ", pruning.Unused)
	if !yes && !cli.Confirm(cmd.InOrStdin(), cmd.OutOrStdout(), question) {
		return errors.New("no key was removed (--yes skips the confirmation)")
	}

	if err := pruning.Apply(); err != nil {
		return err
	}
	for _, id := range pruning.Unused {
		fmt.Fprintf(out, "Key %s is removed.\n", id)
	}
	return nil
}
