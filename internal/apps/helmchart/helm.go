package helmchart

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sync/errgroup"

	"github.com/holdfast-dev/holdfast/internal/apps/helmerror"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/remote"
	"github.com/holdfast-dev/holdfast/internal/linux/child"
	"github.com/holdfast-dev/holdfast/internal/localapi/advice"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

const (
	// stopTimeout is how long Helm has to record an interruption before it is killed.
	stopTimeout = 5 * time.Second
	maxMessage  = 800 // characters of Helm's error that are reported
)

// FindHelm returns the path of the bundled Helm.
func FindHelm() (string, error) {
	dir, err := runtimehost.FindRuntimeDir()
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "helm")
	if _, err := os.Stat(path); err != nil {
		return "", fmt.Errorf("the bundled runtime lacks Helm; %s: %w", runtimehost.RuntimeRemedy(), err)
	}
	return path, nil
}

// A workspace is the home directory of the Helm commands of one step. It contains
// values and credentials, so it is private and short-lived.
type workspace struct {
	// program is the path of Helm.
	program string
	dir     string
	// files counts the written files, to give each a unique name.
	files int
	// tunnel, if set, replaces the proxies of the agent's environment for the next commands.
	tunnel *tunnel
	// stdout receives the output of the next commands. If it is nil, the output is discarded.
	stdout io.Writer
	// masker removes secrets from the errors of all commands.
	masker *helmerror.Masker
	// err is the error of the first failed write. The next command returns it.
	err error
}

// write creates a file and returns its path. If that fails, the next command returns the error.
func (w *workspace) write(data []byte) string {
	w.files++
	path := filepath.Join(w.dir, fmt.Sprint("input-", w.files))
	err := os.WriteFile(path, data, 0o600)
	if w.err == nil {
		w.err = err
	}
	return path
}

// helmDownload runs a command that downloads, and stops it if it stalls. Helm reports no progress and
// retains a download in memory, so the measure is the kernel's count of the bytes that Helm has read.
func (w *workspace) helmDownload(ctx context.Context, args ...string) error {
	ctx, stop := context.WithCancel(ctx)
	var watcher errgroup.Group
	err := w.runHelm(ctx, args, func(cmd *exec.Cmd) error {
		pid := cmd.Process.Pid
		watcher.Go(func() error {
			err := remote.Watch(ctx, func() (uint64, error) { return bytesRead(pid) })
			if err != nil {
				stop()
			}
			return err
		})
		return cmd.Wait()
	})
	stop()
	return cmp.Or(watcher.Wait(), err)
}

func bytesRead(pid int) (uint64, error) {
	process, err := procfs.NewProc(pid)
	if err != nil {
		return 0, err
	}
	counters, err := process.IO()
	return counters.RChar, err
}

// runHelm starts Helm, and calls wait in place of [exec.Cmd.Wait]. When ctx is done, Helm is asked to stop and then killed.
func (w *workspace) runHelm(ctx context.Context, args []string, wait func(*exec.Cmd) error) error {
	if w.err != nil {
		return w.err
	}
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, w.program, args...)
	cmd.Dir = w.dir
	cmd.Env = w.environment()
	cmd.Stderr = &stderr
	cmd.Stdout = w.stdout
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = stopTimeout
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	err := child.RunWith(cmd, func() error { return wait(cmd) })
	if err == nil {
		return nil
	}

	if _, output, _ := strings.Cut("\n"+stderr.String(), "\nError: "); strings.TrimSpace(output) != "" {
		return newCommandError(output, w.masker)
	}
	return fmt.Errorf("helm: %w", err)
}

// environment hides the agent's own Helm configuration and plugins, if it has any.
func (w *workspace) environment() []string {
	inherited := []string{"SSL_CERT_FILE", "SSL_CERT_DIR"}
	if w.tunnel == nil {
		inherited = append(inherited, "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")
	}
	env := slices.DeleteFunc(os.Environ(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return !slices.Contains(inherited, strings.ToUpper(name))
	})
	if w.tunnel != nil {
		env = append(env, w.tunnelEnvironment()...) // Of two equal names, the last counts.
	}
	return append(env, "HOME="+w.dir, "TMPDIR="+w.dir, "HELM_NO_PLUGINS=1")
}

// A commandError is the error that a Helm command has printed. Helm's output enters the agent only in this form.
type commandError struct {
	// message is one line without secrets.
	message string
	// foreign is the existing object that Helm has refused to take over, or zero. The message may mask its name.
	foreign health.Object
	// hasRemoteSchema is set if the only error is that a schema of the values refers to another, which Helm never loads.
	hasRemoteSchema bool
}

func (e *commandError) Error() string { return e.message }

// newCommandError converts what Helm has printed after "Error: ".
func newCommandError(output string, masker *helmerror.Masker) *commandError {
	e := &commandError{message: masker.Error(output)}
	// Helm checks the schemas of all subcharts, and begins a line with "- at" for each invalid value.
	e.hasRemoteSchema = strings.Contains(output, "external schema $ref resolution is not supported") && !strings.Contains(output, "- at '")
	if match := foreignObject.FindStringSubmatch(output); match != nil {
		e.foreign = health.Object{Kind: match[1], Namespace: match[3], Name: match[2]}
	}

	if e.foreign.Kind == "APIService" && e.foreign.Name == advice.MetricsAPIService {
		e.message = advice.MetricsServer // Helm's error is about missing labels
		return e
	}
	for _, prefix := range []string{"INSTALLATION FAILED: ", "UPGRADE FAILED: "} {
		e.message = strings.TrimPrefix(e.message, prefix)
	}
	if runes := []rune(e.message); len(runes) > maxMessage {
		e.message = string(runes[:maxMessage]) + "…"
	}
	return e
}
