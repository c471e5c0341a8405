package holdfastcmd

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/holdfast-dev/holdfast/internal/localapi"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// replaceAdmin carries out "holdfast kubeconfig --replace-admin", whether or not the node is running.
func replaceAdmin(ctx context.Context, out io.Writer, in *instance.Instance) error {
	when := "has a new one"
	err := control.NewClient(in.ControlSocket()).ReplaceAdmin(ctx)
	if errors.Is(err, control.ErrNotRunning) {
		when = "gets a new one at the next start"
		err = revokeStoredAdmin(in)
	}
	if err != nil {
		return fmt.Errorf("replace the administrator's certificate: %w", err)
	}
	fmt.Fprintf(out, "All earlier certificates of the administrator are revoked. %s %s.\n", in.Kubeconfig(), when)
	fmt.Fprintln(out, "Accounts, role bindings and pods that were created with them remain: review those.")
	return nil
}

func revokeStoredAdmin(in *instance.Instance) error {
	release, err := in.Lock()
	if err != nil {
		return err
	}
	err = localapi.RevokeStoredAdmin(in.Path("pki"))
	return errors.Join(err, release())
}
