// Package sops decrypts the Secrets that SOPS has encrypted for an age key, with the host's sops binary.
//
// A document retains its ciphertext everywhere in the node. It is decrypted only to be checked and to be
// sent to the API, so the plaintext is in no state file.
//
// The stages before the applier see placeholders, so ciphertext is never taken for a value, and a missing
// key or binary prunes nothing.
//
// The values of each document are decrypted by themselves, because kustomize may have changed the rest. SOPS's
// MAC covers the original file, and is verified separately when that file is read.
package sops

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/child"
)

// timeout bounds one run of sops.
const timeout = 30 * time.Second

// The exit codes of sops.
const (
	exitCannotDecryptValue = 25
	exitCannotDecryptMAC   = 24
	exitMACMismatch        = 51
	exitNoMAC              = 52
	exitNoMatchingKey      = 128
)

// A failure is why a document cannot be decrypted.
type failure struct {
	cause  string
	remedy shellword.Remedy
	// isLasting is set if another attempt with the same document and key file would fail too.
	isLasting bool
	// modified is set if the input was changed after its encryption.
	modified bool
}

func (f *failure) Error() string { return "cannot be decrypted: " + f.cause }

// A Decrypter decrypts documents. It is safe for concurrent use.
type Decrypter struct {
	keyFile    string
	parser     *manifest.Parser
	requireMAC bool

	mu       sync.Mutex // guards the fields below, and serializes the runs of sops
	results  map[manifest.Key]result
	verdicts map[manifest.Key]verdict
}

// A result caches the outcome for the last version of a Secret. Without it, sops would run for the check,
// again for the apply, and at each scan of an invalid file.
type result struct {
	// inputs is the digest of the document and the key file.
	inputs    [sha256.Size]byte
	plaintext []byte
	failure   *failure
}

// New returns a Decrypter for the age keys in keyFile, which is read for each document. If keyFile is
// empty, every document fails with a remedy. Without requireMAC, a wrong MAC is only one of the
// [Decrypter.Warnings].
func New(keyFile string, parser *manifest.Parser, requireMAC bool) *Decrypter {
	return &Decrypter{
		keyFile: keyFile, parser: parser, requireMAC: requireMAC,
		results: map[manifest.Key]result{}, verdicts: map[manifest.Key]verdict{},
	}
}

// Check returns the problems of an encrypted document that only its decryption shows. The problems
// quote no decrypted value.
func (s *Decrypter) Check(d manifest.Document) []manifest.Problem {
	if !d.IsEncrypted() {
		return nil
	}
	plaintext, failed := s.decrypt(d)
	if failed == nil && s.requireMAC {
		failed = s.verify(d)
	}
	if failed != nil {
		return []manifest.Problem{d.Problem(manifest.ReasonDecryption, manifest.SOPSField, failed.Error(), failed.remedy)}
	}
	var problems []manifest.Problem
	for _, p := range s.parser.Parse("decrypted.json", plaintext).Problems {
		problems = append(problems, d.Problem(manifest.ReasonInvalid, p.Field, "the decrypted value is invalid",
			`check it with: sops --decrypt FILE | holdfast check -`))
	}
	return problems
}

// Decrypt returns an encrypted document as JSON with its plaintext.
func (s *Decrypter) Decrypt(d manifest.Document) ([]byte, error) {
	plaintext, failed := s.decrypt(d)
	if failed != nil {
		return nil, fmt.Errorf("%w; %s", failed, failed.remedy)
	}
	return plaintext, nil
}

func (s *Decrypter) decrypt(d manifest.Document) ([]byte, *failure) {
	keys, failed := s.keys()
	if failed != nil {
		return nil, failed
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	inputs := sha256.Sum256(slices.Concat(d.Written, keys))
	if last := s.results[d.Key]; last.inputs == inputs {
		return last.plaintext, last.failure
	}
	plaintext, failed := s.decryptValues(d.Written, keys)
	if failed == nil || failed.isLasting {
		s.results[d.Key] = result{inputs: inputs, plaintext: plaintext, failure: failed}
	}
	return plaintext, failed
}

// run decrypts input with sops. It discards the messages of sops, because they can quote values.
func (s *Decrypter) run(input, keys []byte, flags ...string) ([]byte, *failure) {
	binary, err := exec.LookPath("sops")
	if err != nil {
		return nil, &failure{cause: "sops is not installed", remedy: "install it as /usr/local/bin/sops; no restart is needed"}
	}

	ctx, cancel := context.WithTimeout(context.Background(), timeout) //nolint:forbidigo // the check of a document has no context
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, append(flags, "--decrypt", "/dev/stdin")...)
	cmd.Stdin = bytes.NewReader(input)
	cmd.Dir = "/"
	cmd.WaitDelay = time.Second
	// Without a home directory, sops finds no key of root's. PATH is for the plugins of age.
	cmd.Env = []string{"SOPS_AGE_KEY=" + string(keys), "HOME=/nonexistent", "PATH=" + os.Getenv("PATH")}
	plaintext, err := child.Output(cmd)

	switch code := cmd.ProcessState.ExitCode(); {
	case code == exitNoMatchingKey:
		return nil, &failure{
			cause:     "it is not encrypted for a key in " + s.keyFile,
			remedy:    `add the node's public key to .sops.yaml, and run "sops updatekeys FILE"`,
			isLasting: true,
		}
	case code == exitCannotDecryptValue:
		return nil, &failure{
			cause:     "a value was changed, renamed or merged after its encryption",
			remedy:    `restore the file, and edit it only with "sops FILE"`,
			isLasting: true, modified: true,
		}
	case code == exitMACMismatch, code == exitNoMAC, code == exitCannotDecryptMAC:
		return nil, wrongMAC()
	case err != nil:
		return nil, &failure{cause: binary + " fails: " + err.Error(), remedy: `"sops --decrypt FILE" shows its message`}
	default:
		return plaintext, nil
	}
}
