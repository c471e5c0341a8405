package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp/sideband"
)

// A connection reaches git-upload-pack on a server. Each response must be read before the next request.
type connection interface {
	// greeting returns what the server sends first.
	greeting(ctx context.Context) (io.Reader, error)
	// send sends a request, and returns the response.
	send(ctx context.Context, body []byte, version2 bool) (io.Reader, error)
	close()
}

// The packets that have no content. See gitprotocol-v2(5).
const (
	flushPacket     = "0000"
	delimiterPacket = "0001"
)

// maxListBytes limits a list of refs or capabilities.
const maxListBytes = 32 << 20

// A server is a git-upload-pack that has sent its greeting.
type server struct {
	conn         connection
	version2     bool
	capabilities []string
	refs         map[string]target // in version 0, the greeting lists all refs
}

// A target is what a ref points to. The two hashes differ for an annotated tag.
type target struct{ object, commit plumbing.Hash }

// greet reads the server's greeting, in version 2 or 0 of the protocol.
func greet(ctx context.Context, conn connection) (*server, error) {
	response, err := conn.greeting(ctx)
	if err != nil {
		return nil, err
	}
	lines, err := readLines(response)
	isServiceHeader := len(lines) == 1 && strings.HasPrefix(lines[0], "# service=")
	if err == nil && isServiceHeader {
		lines, err = readLines(response) // over HTTP, a header may come first
	}
	if err != nil {
		return nil, err
	}

	s := &server{conn: conn}
	switch {
	case len(lines) == 0: // an empty repository in version 0
	case lines[0] == "version 2":
		s.version2 = true
		s.capabilities = lines[1:]
	default:
		firstRef, capabilities, _ := strings.Cut(lines[0], "\x00")
		lines[0] = firstRef
		s.capabilities = strings.Fields(capabilities)
		s.refs = parseRefs(lines)
	}
	if slices.Contains(s.capabilities, "object-format=sha256") {
		return nil, errors.New("the repository has SHA-256 object names, which are not supported")
	}
	return s, nil
}

// parseRefs decodes the lines "HASH NAME". The commit of an annotated tag follows as an attribute in
// version 2, and on a line of its own in version 0.
func parseRefs(lines []string) map[string]target {
	refs := map[string]target{}
	for _, line := range lines {
		fields := strings.Fields(line)
		if len(fields) < 2 || !plumbing.IsHash(fields[0]) {
			continue
		}
		hash := plumbing.NewHash(fields[0])
		name, isPeeled := strings.CutSuffix(fields[1], "^{}")
		ref := target{object: hash, commit: hash}
		if isPeeled {
			ref.object = refs[name].object
		}
		for _, attribute := range fields[2:] {
			if commit, ok := strings.CutPrefix(attribute, "peeled:"); ok {
				ref.commit = plumbing.NewHash(commit)
			}
		}
		refs[name] = ref
	}
	return refs
}

// fullNames returns the refs that a name may mean, best first. Unlike in git, a branch precedes a tag,
// so that a stray tag cannot redirect the nodes that follow a branch.
func fullNames(ref string) []string {
	if ref == "HEAD" || strings.HasPrefix(ref, "refs/") {
		return []string{ref}
	}
	return []string{"refs/heads/" + ref, "refs/tags/" + ref}
}

// resolve returns what a branch, a tag or the full name of a commit points to.
func (s *server) resolve(ctx context.Context, ref string) (target, error) {
	if plumbing.IsHash(ref) {
		hash := plumbing.NewHash(ref)
		return target{object: hash, commit: hash}, nil
	}
	names := fullNames(ref)
	refs, err := s.listRefs(ctx, names)
	if err != nil {
		return target{}, fmt.Errorf("list the refs: %w", err)
	}
	for _, name := range names {
		if found, ok := refs[name]; ok {
			return found, nil
		}
	}

	isAbbreviated := len(ref) >= 7 && strings.Trim(ref, "0123456789abcdef") == ""
	switch {
	case ref == "HEAD":
		return target{}, errors.New("the repository has no default branch: push a commit, or set manifestRepository.ref")
	case isAbbreviated:
		return target{}, fmt.Errorf("the repository has no branch or tag %q; a commit needs all 40 digits", ref)
	default:
		return target{}, fmt.Errorf("the repository has no branch or tag %q", ref)
	}
}

// listRefs returns the named refs that exist. The result may contain other refs too.
func (s *server) listRefs(ctx context.Context, names []string) (map[string]target, error) {
	if !s.version2 {
		return s.refs, nil
	}
	body := []byte(packet("command=ls-refs") + delimiterPacket + packet("peel"))
	for _, name := range names {
		body = append(body, packet("ref-prefix "+name)...)
	}
	body = append(body, flushPacket...)
	response, err := s.conn.send(ctx, body, true)
	if err != nil {
		return nil, err
	}
	lines, err := readLines(response)
	return parseRefs(lines), err
}

// canFilter reports whether the server can send a commit without its files, and single files later.
func (s *server) canFilter() bool {
	return s.version2 && slices.ContainsFunc(s.capabilities, func(capability string) bool {
		features, ok := strings.CutPrefix(capability, "fetch=")
		return ok && slices.Contains(strings.Fields(features), "filter")
	})
}

// download returns the pack, git's archive of objects, that contains an object and the tree of its commit.
// withoutFiles requires [server.canFilter].
func (s *server) download(ctx context.Context, object plumbing.Hash, withoutFiles bool) (io.Reader, error) {
	want := "want " + object.String()
	switch {
	case withoutFiles:
		return s.fetchPack(ctx, want, "deepen 1", "filter blob:none")
	case s.version2:
		return s.fetchPack(ctx, want, "deepen 1")
	}

	if !slices.Contains(s.capabilities, "shallow") || !slices.Contains(s.capabilities, "side-band-64k") {
		return nil, errors.New("the server does not support shallow fetches")
	}
	want += " shallow side-band-64k"
	for _, optional := range []string{"ofs-delta", "no-progress", "multi_ack_detailed"} {
		if slices.Contains(s.capabilities, optional) {
			want += " " + optional
		}
	}
	return s.requestPack(ctx, packet(want)+packet("deepen 1")+flushPacket+packet("done"), "NAK")
}

// downloadFiles returns a pack with the content of files. It requires [server.canFilter].
func (s *server) downloadFiles(ctx context.Context, files []plumbing.Hash) (io.Reader, error) {
	if !s.canFilter() {
		return nil, errors.New("the server's pack lacks files of the commit")
	}
	wants := make([]string, len(files))
	for i, hash := range files {
		wants[i] = "want " + hash.String()
	}
	return s.fetchPack(ctx, wants...)
}

// fetchPack sends the fetch command of version 2.
func (s *server) fetchPack(ctx context.Context, arguments ...string) (io.Reader, error) {
	var body strings.Builder
	body.WriteString(packet("command=fetch") + delimiterPacket + packet("ofs-delta") + packet("no-progress"))
	for _, argument := range arguments {
		body.WriteString(packet(argument))
	}
	body.WriteString(packet("done") + flushPacket)
	return s.requestPack(ctx, body.String(), "packfile")
}

// requestPack sends a request, and returns the pack that follows lastLine in the response.
func (s *server) requestPack(ctx context.Context, body, lastLine string) (io.Reader, error) {
	response, err := s.conn.send(ctx, []byte(body), s.version2)
	if err != nil {
		return nil, fmt.Errorf("request the commit: %w", err)
	}
	for {
		line, _, err := readPacket(response)
		if err != nil {
			return nil, fmt.Errorf("request the commit: %w", err)
		}
		if line == lastLine {
			return sideband.NewDemuxer(sideband.Sideband64k, response), nil
		}
	}
}

// packet encodes one line.
func packet(line string) string {
	return fmt.Sprintf("%04x%s\n", len("0000")+len(line)+len("\n"), line)
}

// readLines returns the lines up to the next packet without content.
func readLines(r io.Reader) ([]string, error) {
	var lines []string
	r = io.LimitReader(r, maxListBytes)
	for {
		line, isEnd, err := readPacket(r)
		if err != nil || isEnd {
			return lines, err
		}
		lines = append(lines, line)
	}
}

var errNotGit = errors.New("the response is not from a git server: check manifestRepository.url, and any proxy or login page in between")

// readPacket decodes one packet. isEnd is set for a flush packet and a delimiter packet. go-git's scanner
// is not used, because it rejects a delimiter packet.
func readPacket(r io.Reader) (line string, isEnd bool, err error) {
	var header [4]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return "", false, describeReadError(err)
	}
	length, err := strconv.ParseUint(string(header[:]), 16, 16)
	if err != nil {
		return "", false, errNotGit
	}
	if int(length) < len(header) {
		return "", true, nil
	}

	content := make([]byte, int(length)-len(header))
	if _, err := io.ReadFull(r, content); err != nil {
		return "", false, describeReadError(err)
	}
	line = string(bytes.TrimSuffix(content, []byte("\n")))
	if message, isError := strings.CutPrefix(line, "ERR "); isError {
		return "", false, fmt.Errorf("the server reports: %s", message)
	}
	return line, false, nil
}

func describeReadError(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("the server's response ends early")
	}
	return err
}
