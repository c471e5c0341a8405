// Command holdfast-git fetches one commit of a git repository, and writes its files to a directory. It
// reads a request as JSON from standard input, because that may hold credentials, and prints a result as
// JSON. If the commit cannot be fetched, it prints the cause to standard error and exits with 1.
//
// It retains no clone. A poll reads one ref, and a fetch downloads one commit without its history. So
// nothing grows, a force push is a change like any other, and a killed process damages nothing.
//
// go-git decodes the pack and its objects. The requests are made here (protocol.go), because go-git speaks
// only version 0 of the protocol, in which every poll downloads the names of all refs.
//
// It is a program and a module of its own so that its libraries cost the agent no memory.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/object"
	"github.com/go-git/go-git/v5/storage/memory"
)

// A request names a commit, and says how to reach it. Package gitrepo has the same type.
type request struct {
	Scheme, User, Host, Path string // the parts of the repository's URL
	Ref                      string

	TokenFile, CAFile          string
	SSHKeyFile, KnownHostsFile string
	AllowedSignersFile         string
	Proxy                      string
	// Files has the content of those files by path, as the agent's reader of credentials has cleaned it.
	Files map[string][]byte
	// TokenSuspicion names a probable mistake in the token, if there is one.
	TokenSuspicion string
	// CheckOnly requests only that the files are parsed. The server is not contacted.
	CheckOnly bool

	// Known lists the commits that need not be downloaded.
	Known []string
	// Paths select the files. Without any, all are written.
	Paths []string
	// Dir receives the files. It must not exist.
	Dir      string
	MaxBytes int64
	Timeout  time.Duration
	// StallTimeout, unless it is 0, is how long the server may send nothing.
	StallTimeout time.Duration
}

// A result describes the commit that the ref points to. Package gitrepo has the same type.
type result struct {
	Commit string
	// The other fields are empty if Commit is among the known ones.
	Subject string
	// Rejected says why the commit's files must not be used.
	Rejected string
	// Omitted maps the paths that were not written to the reason.
	Omitted map[string]string
	// InLFS are those among the omitted paths that are files in Git LFS.
	InLFS []string
	// RetryAfter is that header of a response that has failed the fetch.
	RetryAfter string
}

// A rejection is an error of the commit itself, which another attempt would only repeat.
type rejection string

func (r rejection) Error() string { return string(r) }

func rejectf(format string, args ...any) error { return rejection(fmt.Sprintf(format, args...)) }

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run() error {
	var req request
	if err := json.NewDecoder(os.Stdin).Decode(&req); err != nil {
		return fmt.Errorf("read the request: %w", err)
	}
	if req.CheckOnly {
		if err := checkFiles(req); err != nil {
			return err
		}
		return json.NewEncoder(os.Stdout).Encode(result{})
	}
	res, err := fetchInTime(context.Background(), req)
	return errors.Join(err, json.NewEncoder(os.Stdout).Encode(res))
}

// checkFiles returns the error with which the request's keys would fail every fetch.
func checkFiles(req request) error {
	_, err := readSigners(req)
	if err == nil && req.Scheme == "ssh" {
		_, err = sshConfig(req, req.sshAddress())
	}
	return err
}

// fetchInTime is fetch within the request's timeouts. A rejection is part of the result, and no error.
func fetchInTime(ctx context.Context, req request) (result, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, req.Timeout, fmt.Errorf("the fetch did not finish within %v (manifestRepository.timeout)", req.Timeout))
	defer cancel()
	ctx, abandon := context.WithCancelCause(ctx)
	defer abandon(nil)
	stallTimeout := cmp.Or(req.StallTimeout, math.MaxInt64)
	stall := time.AfterFunc(stallTimeout, func() { abandon(fmt.Errorf("the server has sent nothing for %v", stallTimeout)) })
	defer stall.Stop()

	res, err := fetch(ctx, req, func() { stall.Reset(stallTimeout) })
	if reason, ok := errors.AsType[rejection](err); ok {
		res.Rejected = string(reason)
		return res, nil
	}
	if status, ok := errors.AsType[statusError](err); ok {
		res.RetryAfter = status.retryAfter
	}
	if err != nil && ctx.Err() != nil {
		return res, context.Cause(ctx)
	}
	return res, err
}

// fetch carries out a request. With a rejection, the result describes the commit as far as it is known.
func fetch(ctx context.Context, req request, progress func()) (result, error) {
	var res result
	signers, err := readSigners(req)
	if err != nil {
		return res, err
	}
	conn, err := connect(ctx, req)
	if err != nil {
		return res, err
	}
	defer conn.close()

	server, err := greet(ctx, watchedConnection{conn, progress})
	if err != nil {
		return res, err
	}
	target, err := server.resolve(ctx, req.Ref)
	if err != nil {
		return res, err
	}
	res.Commit = target.commit.String()
	if slices.Contains(req.Known, res.Commit) {
		return res, nil
	}

	if len(req.Paths) == 0 {
		req.Paths = []string{"."}
	}
	objects, err := downloadCommit(ctx, server, target, req)
	if err != nil {
		return res, err
	}
	commit, err := object.GetCommit(objects, target.commit)
	if err != nil {
		return res, rejectf("%s is not a commit", req.Ref)
	}
	res.Subject, _, _ = strings.Cut(strings.TrimSpace(commit.Message), "\n")

	if req.AllowedSignersFile != "" {
		if err := verifyCommit(commit, signers); err != nil {
			return res, err
		}
	}
	selected, err := selectPaths(objects, commit.TreeHash, req.Paths, req.MaxBytes, func(files []plumbing.Hash) error {
		pack, err := server.downloadFiles(ctx, files)
		if err != nil {
			return err
		}
		return readPack(pack, objects, req.MaxBytes)
	})
	if err != nil {
		return res, err
	}
	res.Omitted, err = checkOut(objects, selected, req.Dir)
	for name, reason := range res.Omitted {
		if reason == omittedLFS {
			res.InLFS = append(res.InLFS, name)
		}
	}
	return res, err
}

// downloadCommit returns the objects of a commit. It leaves out the files if only some are needed, and the
// server can send those separately.
func downloadCommit(ctx context.Context, server *server, target target, req request) (*memory.Storage, error) {
	partial := !slices.Contains(req.Paths, ".")
	pack, err := server.download(ctx, target.object, partial && server.canFilter())
	if err != nil {
		return nil, err
	}
	objects := memory.NewStorage()
	err = readPack(pack, objects, req.MaxBytes)
	if reason, ok := errors.AsType[rejection](err); ok && partial && !server.canFilter() {
		err = rejectf("%s, and the server cannot send only the node's paths: enable uploadpack.allowFilter and version 2 of the protocol there", reason)
	}
	return objects, err
}

func connect(ctx context.Context, req request) (connection, error) {
	if req.Scheme == "ssh" {
		return dialSSH(ctx, req)
	}
	return newHTTPConnection(req)
}
