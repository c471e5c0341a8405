package backupfile

import (
	"bufio"
	"context"
	"io"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// Export writes the data of the claim NAMESPACE/NAME to w as a tar archive. The archive has its end
// marker only if it is complete and of one instant.
func Export(ctx context.Context, in *instance.Instance, claim string, w io.Writer, progress claimdata.Progress) error {
	return nodeaccess.With(in, func(a nodeaccess.Access) error {
		return a.WithClaims(ctx, progress, archive.StreamFiles(w), func(session *claimdata.Session) error {
			objects, err := a.Objects(ctx)
			if err != nil {
				return err
			}
			session.SetObjects(objects)
			v, err := objects.Find(claim)
			if err != nil {
				return err
			}
			omitted, err := session.Survey(ctx, v)
			if err != nil {
				return err
			}
			for _, o := range omitted {
				progress.Step("Skipped: " + o.String())
			}

			buffered := bufio.NewWriterSize(w, archive.StreamBuffer)
			out := session.NewWriter(buffered)
			if err := session.Read(ctx, []*claimdata.Volume{v}, out, func(string) string { return "." }); err != nil {
				return err
			}
			if err := out.Close(); err != nil {
				return err
			}
			if err := buffered.Flush(); err != nil {
				return err
			}
			offsite.RecordCopies(a.Node, []*claimdata.Volume{v}, time.Now())
			return nil
		})
	})
}
