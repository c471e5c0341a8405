package gitrepo

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"
	"unicode"

	"github.com/holdfast-dev/holdfast/internal/lib/credentialfile"
	"github.com/holdfast-dev/holdfast/internal/lib/remote"
	"github.com/holdfast-dev/holdfast/internal/linux/child"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/gitconfig"
)

// BinaryName is the program that fetches, in the runtime directory.
const BinaryName = "holdfast-git"

// killDelay is how long holdfast-git may outlast its own timeout before it is killed.
const killDelay = 15 * time.Second

// A request and a result are the input and the output of holdfast-git, where their fields are described.
type (
	request struct {
		Scheme, User, Host, Path string
		Ref                      string

		TokenFile, CAFile          string
		SSHKeyFile, KnownHostsFile string
		AllowedSignersFile         string
		Proxy                      string
		Files                      map[string][]byte
		TokenSuspicion             string
		CheckOnly                  bool

		Known                 []string
		Paths                 []string
		Dir                   string
		MaxBytes              int64
		Timeout, StallTimeout time.Duration
	}
	result struct {
		Commit     string
		Subject    string
		Rejected   string
		Omitted    map[string]string
		InLFS      []string
		RetryAfter string
	}
)

// newRequest returns a request with the address and the credentials of the settings.
func newRequest(s gitconfig.Settings) (request, error) {
	e, err := gitconfig.ParseURL(s.URL)
	if err != nil {
		return request{}, fmt.Errorf("manifestRepository.url: %w", err)
	}
	files, err := s.ReadFiles()
	return request{
		Scheme: e.Scheme, User: e.User, Host: e.Host, Path: e.Path, Ref: s.RefOrDefault(),
		TokenFile: s.TokenFile, CAFile: s.CAFile, SSHKeyFile: s.SSHKeyFile, KnownHostsFile: s.KnownHostsFile,
		AllowedSignersFile: s.AllowedSignersFile, Proxy: s.Proxy,
		Files: files, TokenSuspicion: credentialfile.Suspicion(string(files[s.TokenFile])),
	}, err
}

// fetch resolves the ref, and writes the files that paths need to dir unless the commit is among the known
// ones.
func fetch(ctx context.Context, binary string, s gitconfig.Settings, paths, known []string, dir string) (result, error) {
	req, err := newRequest(s)
	if err != nil {
		return result{}, errors.New(oneLine(err.Error(), maxMessage))
	}
	req.Known, req.Paths, req.Dir = known, paths, dir
	req.MaxBytes, req.Timeout = s.MaxBytesOrDefault(), s.TimeoutOrDefault()
	// A configured timeout may allow for a server that is slow to begin, so it is the only limit.
	if s.Timeout == nil {
		req.StallTimeout = remote.StallTimeout
	}
	return req.run(ctx, binary)
}

// run passes the request to holdfast-git.
func (r request) run(ctx context.Context, binary string) (result, error) {
	input, err := json.Marshal(r)
	if err != nil {
		return result{}, err
	}

	ctx, cancel := context.WithTimeout(ctx, r.Timeout+killDelay)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, binary)
	cmd.Stdin = bytes.NewReader(input)
	cmd.Stderr = &stderr

	output, err := child.Output(cmd)
	if err != nil && cmd.ProcessState.ExitCode() == 1 {
		// With this exit code, holdfast-git has printed the cause.
		var res result
		_ = json.Unmarshal(output, &res) // An early failure has no result.
		return result{}, remote.RetryAfter(errors.New(oneLine(stderr.String(), maxMessage)), res.RetryAfter)
	}
	if err != nil {
		return result{}, fmt.Errorf("run %s: %w", BinaryName, err)
	}
	var res result
	if err := json.Unmarshal(output, &res); err != nil {
		return result{}, fmt.Errorf("read the output of %s: %w", BinaryName, err)
	}
	res.Subject = oneLine(res.Subject, maxSubject)
	res.Rejected = oneLine(res.Rejected, maxMessage)
	return res, nil
}

// The limits, in characters, of the texts that a server or a committer chooses.
const (
	maxMessage = 600
	maxSubject = 72
)

// oneLine returns text without control characters, and cut to a limit.
func oneLine(text string, limit int) string {
	isSeparator := func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }
	words := strings.FieldsFunc(text, isSeparator)
	runes := []rune(strings.Join(words, " "))
	if len(runes) > limit {
		return string(runes[:limit]) + "…"
	}
	return string(runes)
}

// CheckKeys is like [gitconfig.Settings.CheckFiles], but also runs holdfast-git to parse the SSH key, the known hosts and
// the allowed signers as a fetch does. It does not contact the server.
func CheckKeys(ctx context.Context, binary string, s gitconfig.Settings) error {
	if s.SSHKeyFile == "" && s.AllowedSignersFile == "" {
		return s.CheckFiles()
	}
	req, err := newRequest(s)
	if err != nil {
		return err
	}
	req.CheckOnly = true
	_, err = req.run(ctx, binary)
	return err
}
