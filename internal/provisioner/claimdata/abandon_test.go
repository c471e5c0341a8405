package claimdata

import (
	"context"
	"errors"
	"io"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/faults/hangingfs"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A shareBackup is the Agent and the Repository for a volume on a share, which hangs from the step hangAt on.
type shareBackup struct {
	recordingAgent
	fs       *hangingfs.FS
	session  *Session
	volume   *Volume
	local    *Volume
	hangAt   string
	isFrozen atomic.Bool
}

func newShareBackup(t *testing.T, hangAt string) *shareBackup {
	t.Helper()
	n := newTestNode(t)
	testkit.Must(t, os.Mkdir(n.path("share"), 0o755))
	b := &shareBackup{fs: hangingfs.Mount(t, n.path("share")), hangAt: hangAt}
	b.volume = n.hostPath("media", "share", files{"photo": "content"})
	b.local = n.hostPath("notes", "srv", oldFiles())
	b.session = n.open(SessionConfig{Agent: b})
	b.session.Disks.Timeout = 500 * time.Millisecond
	return b
}

func (b *shareBackup) reach(step string) {
	if step == b.hangAt {
		b.fs.Hang()
		_, _ = os.Stat(b.volume.Path) // It blocks.
	}
}

func (b *shareBackup) Freeze(ctx context.Context, r FreezeRequest, use func(context.Context, []string) error) error {
	b.isFrozen.Store(true)
	defer b.isFrozen.Store(false)
	return use(ctx, r.Claims)
}

func (*shareBackup) Has(context.Context, string) bool { return false }

func (b *shareBackup) Upload(_ context.Context, u Upload) (string, error) {
	b.reach("upload " + u.Volume.Claim)
	return "snapshot", nil
}

// Write makes the share hang as soon as a stream has begun.
func (b *shareBackup) Write(p []byte) (int, error) {
	b.fs.Hang()
	return len(p), nil
}

func TestShareHangsDuringRead(t *testing.T) {
	for name, read := range map[string]func(context.Context, *shareBackup, StoreConfig) error{
		"during the freeze": func(ctx context.Context, b *shareBackup, cfg StoreConfig) error {
			cfg.InPlace = true
			_, err := b.session.Store(ctx, []*Volume{b.volume}, cfg)
			return err
		},
		"live": func(ctx context.Context, b *shareBackup, _ StoreConfig) error {
			_, err := b.session.StoreLive(ctx, b.volume, "", b)
			return err
		},
		"export": func(ctx context.Context, b *shareBackup, _ StoreConfig) error {
			return b.session.Read(ctx, []*Volume{b.volume}, b.session.NewWriter(b), func(string) string { return "." })
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := newShareBackup(t, "upload shop/media")
			cfg := StoreConfig{Repository: b, WorkDir: t.TempDir()}
			wantError(t, read(t.Context(), b, cfg), b.volume.Path+" has not responded")
			if b.isFrozen.Load() {
				t.Error("the freeze has not ended")
			}
			if err := b.session.NewWriter(io.Discard).Close(); name == "export" && !errors.Is(err, errAbandoned) {
				t.Errorf("a write after the read was abandoned: got %v", err)
			}
			_, err := b.session.Store(t.Context(), []*Volume{b.local}, cfg)
			testkit.Must(t, err)
		})
	}
}

func TestAbandonedReadHasNoEffect(t *testing.T) {
	b := newShareBackup(t, "read")
	errFreeze := make(chan error)
	_, err := whileResponding(t.Context(), b.session, []*Volume{b.volume}, func(ctx context.Context, s *Session, volumes []*Volume) (bool, error) {
		b.reach("read")
		volumes[0].Bytes = 1
		s.progress.Step("late")
		errFreeze <- s.Exclude(ctx, []string{"shop/media"}, func(context.Context) error { return nil })
		return true, nil
	})
	wantError(t, err, "has not responded")

	b.fs.Answer()
	wantError(t, <-errFreeze, "abandoned")
	if steps := b.session.progress.(*testNode).steps; b.volume.Bytes != 0 || len(steps) > 0 {
		t.Errorf("got the size %d and the steps %q, want neither", b.volume.Bytes, steps)
	}
}

// TestSlowReadIsNotAbandoned runs in simulated time. On the real clock, a stall of the host would be a time
// without progress and without a response.
func TestReadOfShareUpdatesItsVolume(t *testing.T) {
	b := newShareBackup(t, "")
	_, err := whileResponding(t.Context(), b.session, []*Volume{b.volume}, func(_ context.Context, _ *Session, volumes []*Volume) (bool, error) {
		volumes[0].Bytes = 1
		return true, nil
	})
	if err != nil || b.volume.Bytes != 1 {
		t.Errorf("got the size %d and the error %v, want the size 1", b.volume.Bytes, err)
	}
}
