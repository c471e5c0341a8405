package main

import (
	"bytes"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/object"
	"golang.org/x/crypto/ssh"
)

// The format of a signature is described in OpenSSH's PROTOCOL.sshsig.
const (
	signatureMagic = "SSHSIG"
	gitNamespace   = "git"
)

// readSigners returns the keys in a file, or none if path is empty.
func readSigners(path string) ([]ssh.PublicKey, error) {
	if path == "" {
		return nil, nil
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("manifestRepository.allowedSignersFile: %w", err)
	}
	keys, err := parseSigners(string(text))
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

	var envelope struct {
		Version                            uint32
		PublicKey                          []byte
		Namespace, Reserved, HashAlgorithm string
		Signature                          []byte
	}
	encoded, hasMagic := bytes.CutPrefix(block.Bytes, []byte(signatureMagic))
	if !hasMagic {
		return errInvalid
	}
	if err := ssh.Unmarshal(encoded, &envelope); err != nil {
		return errInvalid
	}
	if envelope.Version != 1 {
		return errInvalid
	}

	key, err := ssh.ParsePublicKey(envelope.PublicKey)
	if err != nil {
		return errInvalid
	}
	isSigningKey := func(allowed ssh.PublicKey) bool { return bytes.Equal(allowed.Marshal(), key.Marshal()) }
	if !slices.ContainsFunc(keys, isSigningKey) {
		return rejectf("the commit is signed with the key %s, which manifestRepository.allowedSignersFile does not list", ssh.FingerprintSHA256(key))
	}

	var digest []byte
	switch envelope.HashAlgorithm {
	case "sha256":
		sum := sha256.Sum256(payload)
		digest = sum[:]
	case "sha512":
		sum := sha512.Sum512(payload)
		digest = sum[:]
	default:
		return errInvalid
	}
	// The namespace states the purpose of a signature. It is always "git" here, whatever the envelope says,
	// so a signature that was made for another purpose fails.
	signed := ssh.Marshal(struct {
		Namespace, Reserved, HashAlgorithm string
		Digest                             []byte
	}{gitNamespace, "", envelope.HashAlgorithm, digest})

	var signature ssh.Signature
	if err := ssh.Unmarshal(envelope.Signature, &signature); err != nil {
		return errInvalid
	}
	usesSHA1 := signature.Format == ssh.KeyAlgoRSA
	if usesSHA1 {
		return errInvalid
	}
	message := append([]byte(signatureMagic), signed...)
	if err := key.Verify(message, &signature); err != nil {
		return errInvalid
	}
	return nil
}
