package cri

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"unicode/utf8"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crilog"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/runtimelabels"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
)

// Upstream's limits on a termination message.
const (
	maxMessageFile = 4096 // bytes from the termination message file
	maxMessageLog  = 2048 // bytes from the log
	maxLogLines    = 80   // lines from the log
)

// message returns a container's termination message: the runtime's message, followed by the content
// of the termination message file or, if the policy allows, the tail of the log.
func message(ctx context.Context, c *runtimeapi.ContainerStatus) string {
	fromContainer := ""
	if c.GetState() == runtimeapi.ContainerState_CONTAINER_EXITED {
		fromContainer = containerMessage(ctx, c)
	}
	if c.GetMessage() != "" && fromContainer != "" {
		fromContainer = ": " + fromContainer
	}
	return strings.ToValidUTF8(c.GetMessage()+fromContainer, "\uFFFD") // the API requires valid UTF-8
}

// containerMessage returns the part of the termination message that the container itself wrote.
func containerMessage(ctx context.Context, c *runtimeapi.ContainerStatus) string {
	text, err := readMessageFile(c)
	if err != nil {
		return fmt.Sprintf("cannot read termination message: %v", err)
	}
	policy := corev1.TerminationMessagePolicy(c.GetAnnotations()[runtimelabels.TerminationPolicy])
	// A container that did not start wrote no log.
	started := c.GetReason() != "ContainerCannotRun" && c.GetReason() != "StartError"
	fallBackToLog := policy == corev1.TerminationMessageFallbackToLogsOnError && c.GetExitCode() != 0 && started
	if text != "" || !fallBackToLog {
		return text
	}
	text, err = logTail(ctx, c.GetLogPath())
	if err != nil {
		return fmt.Sprintf("cannot read end of log: %v", err)
	}
	return text
}

// readMessageFile reads the host file that is mounted at the container's termination message path.
// A missing mount or file yields an empty message.
func readMessageFile(c *runtimeapi.ContainerStatus) (string, error) {
	path := c.GetAnnotations()[runtimelabels.TerminationMessagePath]
	if path == "" {
		return "", nil
	}
	for _, m := range c.GetMounts() {
		if criconfig.ContainerPath(m.GetContainerPath()) != criconfig.ContainerPath(path) {
			continue
		}
		data, err := readEnd(m.GetHostPath(), maxMessageFile)
		if errors.Is(err, fs.ErrNotExist) {
			return "", nil
		}
		return string(data), err
	}
	return "", nil
}

// logTail returns the text of the last lines of a container's log, at most
// maxLogLines and maxMessageLog bytes of it.
func logTail(ctx context.Context, path string) (string, error) {
	if path == "" {
		return "", nil
	}
	var text tailBuffer
	err := crilog.Read(ctx, crilog.Options{
		Open: func() (*os.File, error) {
			f, _, err := regularfile.Open(path, unix.O_NOFOLLOW)
			return f, err
		},
		Tail: new(int64(maxLogLines)), Stdout: &text, Stderr: &text,
	})
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return string(text), err
}

// A tailBuffer is a writer that keeps at most the last maxMessageLog bytes, without splitting a UTF-8 sequence.
type tailBuffer []byte

func (b *tailBuffer) Write(p []byte) (int, error) {
	text := *b
	text = append(text, p...)
	if len(text) > maxMessageLog {
		text = text[len(text)-maxMessageLog:]
		for i := 1; i < utf8.UTFMax && !utf8.RuneStart(text[0]); i++ {
			text = text[1:]
		}
	}
	*b = text
	return len(p), nil
}

// readEnd returns the last n bytes of a regular file. The pod may have replaced the file, so
// readEnd neither follows a symlink nor blocks on a FIFO.
func readEnd(path string, n int64) ([]byte, error) {
	f, info, err := regularfile.Open(path, unix.O_NOFOLLOW)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if _, err := f.Seek(max(0, info.Size()-n), io.SeekStart); err != nil {
		return nil, err
	}
	return io.ReadAll(io.LimitReader(f, n))
}
