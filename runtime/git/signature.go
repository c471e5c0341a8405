package main

import (
	"bytes"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/object"
	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"
)

// gitNamespace states the purpose of a signature, so that a signature for another purpose fails.
const gitNamespace = "git"

// readSigners returns the allowed signers, or none if the request names no file.
func readSigners(req request) ([]ssh.PublicKey, error) {
	path := req.AllowedSignersFile
	if path == "" {
		return nil, nil
	}
	keys, err := parseSigners(string(req.Files[path]))
	if err != nil {
		return nil, fmt.Errorf("manifestRepository.allowedSignersFile: %s: %w", path, err)
	}
	return keys, nil
}

// parseSigners accepts public keys, and lines of ssh-keygen's allowed signers file, which begin with a
// principal.
func parseSigners(text string) ([]ssh.PublicKey, error) {
	var keys []ssh.PublicKey
	for i, line := range strings.Split(text, "\n") {
		fields := strings.Fields(line)
		if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		key, _, options, _, err := ssh.ParseAuthorizedKey([]byte(line))
		hasPrincipal := err != nil || len(options) > 0
		if hasPrincipal {
			afterPrincipal := strings.Join(fields[1:], " ")
			key, _, options, _, err = ssh.ParseAuthorizedKey([]byte(afterPrincipal))
		}
		if err != nil {
			return nil, fmt.Errorf("line %d: want an SSH public key, with or without a principal before it", i+1)
		}

		// Ignoring an option would accept more than the file's author intends.
		for _, option := range options {
			list, isNamespaces := strings.CutPrefix(option, "namespaces=")
			namespaces := strings.Split(strings.Trim(list, `"`), ",")
			if !isNamespaces || !slices.Contains(namespaces, gitNamespace) {
				return nil, fmt.Errorf(`line %d: the option %s is not supported; only namespaces="git" is`, i+1, option)
			}
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 {
		return nil, errors.New("the file lists no key")
	}
	return keys, nil
}

// verifyCommit rejects a commit unless one of the keys has signed it.
func verifyCommit(commit *object.Commit, keys []ssh.PublicKey) error {
	var unsigned plumbing.MemoryObject
	if err := commit.EncodeWithoutSignature(&unsigned); err != nil {
		return err
	}
	r, err := unsigned.Reader()
	if err != nil {
		return err
	}
	defer r.Close()
	payload, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	return verify(payload, commit.PGPSignature, keys)
}

// verify checks an armored signature of payload.
func verify(payload []byte, armored string, keys []ssh.PublicKey) error {
	const errInvalid = rejection("the commit's SSH signature is invalid")
	if armored == "" {
		return rejection("the commit is not signed")
	}
	block, _ := pem.Decode([]byte(armored))
	if block == nil || block.Type != "SSH SIGNATURE" {
		return rejection("the commit's signature is not an SSH signature, as with a merge on the server's web page")
	}

	signature, err := sshsig.ParseSignature(block.Bytes)
	if err != nil {
		return errInvalid
	}
	key := signature.PublicKey
	isSigningKey := func(allowed ssh.PublicKey) bool { return bytes.Equal(allowed.Marshal(), key.Marshal()) }
	if !slices.ContainsFunc(keys, isSigningKey) {
		return rejectf("the commit is signed with the key %s, which manifestRepository.allowedSignersFile does not list", ssh.FingerprintSHA256(key))
	}

	if err := sshsig.Verify(bytes.NewReader(payload), signature, key, signature.HashAlgorithm, gitNamespace); err != nil {
		return errInvalid
	}
	return nil
}
