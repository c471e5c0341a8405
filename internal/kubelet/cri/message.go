package cri

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"unicode/utf8"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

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
func message(c *runtimeapi.ContainerStatus) string {
	fromContainer := ""
	if c.GetState() == runtimeapi.ContainerState_CONTAINER_EXITED {
		fromContainer = containerMessage(c)
	}
	if c.GetMessage() != "" && fromContainer != "" {
		fromContainer = ": " + fromContainer
	}
	return strings.ToValidUTF8(c.GetMessage()+fromContainer, "\uFFFD") // the API requires valid UTF-8
}

// containerMessage returns the part of the termination message that the container itself wrote.
func containerMessage(c *runtimeapi.ContainerStatus) string {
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
	text, err = logTail(c.GetLogPath())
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
		if m.GetContainerPath() != path {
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
func logTail(path string) (string, error) {
	if path == "" {
		return "", nil
	}
	// A line's prefix (timestamp, stream and tag) takes about 45 bytes.
	data, err := readEnd(path, maxMessageLog+64*maxLogLines)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	return parseLogTail(data), nil
}

// parseLogTail extracts the text from the end of a CRI log. The first line may be truncated.
func parseLogTail(data []byte) string {
	lines := bytes.SplitAfter(data, []byte("\n"))
	lines = lines[max(0, len(lines)-maxLogLines-1):] // the remainder after the last newline is an element too
	var text strings.Builder
	for _, line := range lines {
		if s, ok := logText(line); ok {
			text.Write(s)
		}
	}
	return cutFront(text.String(), maxMessageLog)
}

// logText returns the text of one line, "TIME STREAM TAG TEXT". The text of a partial line (tag P)
// has no trailing newline. ok is false for a malformed or truncated line.
func logText(line []byte) (text []byte, ok bool) {
	fields := bytes.SplitN(line, []byte(" "), 4)
	if len(fields) < 4 {
		return nil, false
	}
	stamp := fields[0]
	startsWithYear := len(stamp) >= len("2006-01-02T15:04:05Z") && stamp[4] == '-'
	if !startsWithYear {
		return nil, false
	}
	if stream := string(fields[1]); stream != "stdout" && stream != "stderr" {
		return nil, false
	}
	if tag, _, _ := bytes.Cut(fields[2], []byte(":")); string(tag) == "P" {
		return bytes.TrimSuffix(fields[3], []byte("\n")), true
	}
	return fields[3], true
}

// cutFront returns at most the last n bytes of s, without splitting a UTF-8 sequence.
func cutFront(s string, n int) string {
	if len(s) <= n {
		return s
	}
	s = s[len(s)-n:]
	for i := 0; i < utf8.UTFMax && i < len(s); i++ {
		if utf8.RuneStart(s[i]) {
			return s[i:]
		}
	}
	return s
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
