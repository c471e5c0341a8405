//go:build full

package e2e

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/standalone/encryption"
)

// The lengths are multiples of three, so that their base64 form is the same inside longer text.
const (
	manifestPassword = "from-a-manifest-file!"
	apiPassword      = "from-the-api-server!!"
)

// withPasswords returns the files below dirs that contain a password, as it is or in base64.
func withPasswords(t *testing.T, dirs ...string) (files []string) {
	t.Helper()
	for _, dir := range dirs {
		err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil || !d.Type().IsRegular() {
				return nil // the node is running, and replaces files
			}
			data, _ := os.ReadFile(path)
			if slices.ContainsFunc([]string{manifestPassword, apiPassword}, func(p string) bool {
				return strings.Contains(string(data), p) || strings.Contains(string(data), base64.StdEncoding.EncodeToString([]byte(p)))
			}) {
				files = append(files, path)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return files
}

// secretCopies returns the active key and the copies of one kind.
func secretCopies(n *node, kind encryption.Kind) (keyring.ID, []encryption.Copy) {
	n.t.Helper()
	var status struct {
		ActiveKey keyring.ID
		Copies    []encryption.Copy
	}
	if err := json.Unmarshal([]byte(n.holdfast("encryption", "status", "-o", "json")), &status); err != nil {
		n.t.Fatal(err)
	}
	return status.ActiveKey, slices.DeleteFunc(status.Copies, func(c encryption.Copy) bool { return c.Kind != kind })
}

// usesActiveKey checks the store and the saved manifests.
func usesActiveKey(n *node) error {
	for _, kind := range []encryption.Kind{encryption.StoreFiles, encryption.State} {
		if key, copies := secretCopies(n, kind); !copies[0].Uses(key) || len(copies[0].Keys) == 0 {
			return fmt.Errorf("got %+v, want only key %s", copies[0], key)
		}
	}
	return nil
}

// killDuringRewrite kills the agent once the store holds values both of the active key and from before.
func killDuringRewrite(n *node, pid int) {
	n.t.Helper()
	n.eventually("the rewrite has begun", func() error {
		if key, store := secretCopies(n, encryption.StoreFiles); !slices.Contains(store[0].Keys, key) {
			return fmt.Errorf("no value has key %s", key)
		}
		return nil
	})
	kill(n.t, pid)
}

func hasPasswords(n *node) error {
	out, err := n.tryKubectl("", "get", "secrets", "-o", "json")
	return errors.Join(err, containsAll(out, base64.StdEncoding.EncodeToString([]byte(manifestPassword)), base64.StdEncoding.EncodeToString([]byte(apiPassword))))
}

func TestEncryption(t *testing.T) {
	t.Parallel()
	const snapshots = "snapshots: {interval: 1s, retain: 50}"
	w := newIsolatedHost(t)
	n := w.startNode(t, snapshots)
	keyFile := filepath.Join(t.TempDir(), "node.key")
	n.write("secret.yaml", "{apiVersion: v1, kind: Secret, metadata: {name: from-file}, stringData: {password: '"+manifestPassword+"'}}")
	n.kubectl("create", "secret", "generic", "from-api", "--from-literal", "password="+apiPassword)
	needy := backendPod("needy", "needy", "volumes: [{name: v, secret: {secretName: from-api}}],")
	needy = strings.Replace(needy, "args: [serve],", "args: [serve], volumeMounts: [{name: v, mountPath: /v}],", 1)
	n.kubectlIn(backendPod("plain", "plain", "")+needy, "apply", "-f", "-")
	n.eventually("both Secrets exist", func() error { return hasPasswords(n) })
	before := containers(n.running("plain")) + containers(n.running("needy"))
	live := []string{filepath.Join(n.root, "etcd"), filepath.Join(n.root, "state"), filepath.Join(n.root, "logs")}
	if len(withPasswords(t, live[0])) == 0 || len(withPasswords(t, live[1])) == 0 {
		t.Fatal("the search finds no password on a node without encryption")
	}
	hasSnapshot := func(of func(encryption.Copy, keyring.ID) bool) func() error {
		return func() error {
			key, all := secretCopies(n, encryption.Snapshot)
			if !slices.ContainsFunc(all, func(c encryption.Copy) bool { return of(c, key) }) {
				return fmt.Errorf("snapshots: %+v", all)
			}
			return nil
		}
	}
	n.eventually("a snapshot in plaintext exists", hasSnapshot(func(c encryption.Copy, _ keyring.ID) bool { return c.Plaintext }))

	unencrypted := n.flags
	n.subtest("turning it on, with a crash", func(t *testing.T) {
		kill(t, n.report().PID)
		n.flags = w.configFlags(t, snapshots, "security: {encryptionKeyFile: "+keyFile+"}")
		n.up()
		killDuringRewrite(n, n.report().PID)
		n.flags = unencrypted // the node remembers the setting
		n.up()
		n.eventually("everything is encrypted", func() error { return usesActiveKey(n) })
		if files := withPasswords(t, live...); len(files) > 0 {
			t.Errorf("passwords in %v", files)
		}
		n.eventually("the Secrets are intact", func() error { return hasPasswords(n) })
	})
	n.subtest("the remaining plaintext is named", func(t *testing.T) {
		if _, files := secretCopies(n, encryption.Manifest); len(files) != 1 || files[0].Path != filepath.Join(n.root, "manifests", "secret.yaml") {
			t.Errorf("manifests: got %+v", files)
		}
		var problems []health.Problem
		n.eventually("the old snapshots are reported", func() error {
			problems = n.reported(health.PlaintextSecrets)
			return containsAll(fmt.Sprint(problems), filepath.Join(n.root, "snapshots"))
		})
		for _, p := range problems {
			if err := os.Remove(p.File); err != nil {
				t.Fatal(err)
			}
		}
		n.eventually("the warning ends", func() error {
			if problems := n.reported(health.PlaintextSecrets); len(problems) > 0 {
				return fmt.Errorf("got %v", problems)
			}
			return nil
		})
		n.eventually("an encrypted snapshot exists", hasSnapshot(func(c encryption.Copy, key keyring.ID) bool { return slices.Contains(c.Keys, key) }))
	})
	n.subtest("a rotation, with a crash", func(t *testing.T) {
		old, _ := secretCopies(n, encryption.StoreFiles)
		pid := n.report().PID
		if _, err := keyring.Rotate(keyFile); err != nil {
			t.Fatal(err)
		}
		killDuringRewrite(n, pid)
		n.up()
		n.holdfast("encryption", "rotate")
		if err := errors.Join(usesActiveKey(n), hasPasswords(n)); err != nil {
			t.Error(err)
		}
		if err := containsAll(n.holdfast("encryption", "prune", "--yes"), "Key "+string(old)+" is retained", "snapshot"); err != nil {
			t.Error(err)
		}
		_, all := secretCopies(n, encryption.Snapshot)
		for _, c := range all {
			if slices.Contains(c.Keys, old) {
				_ = os.Remove(c.Path) // it may have expired
			}
		}
		if err := containsAll(n.holdfast("encryption", "prune", "--yes"), "Key "+string(old)+" is removed"); err != nil {
			t.Error(err)
		}
		if after := containers(n.running("plain")) + containers(n.running("needy")); after != before {
			t.Errorf("containers were restarted:\n%s\nwere:\n%s", after, before)
		}
	})
	n.subtest("the key's medium is missing at the start", func(t *testing.T) {
		n.write("paused.yaml", "---\n{apiVersion: v1, kind: Secret, metadata: {name: paused}}\n"+configMap("paused", "a: b"))
		n.awaitState("paused", "Good", "")
		n.holdfast("pause", "paused")
		n.holdfast("down")
		if err := os.Rename(keyFile, keyFile+".away"); err != nil {
			t.Fatal(err)
		}
		n.up()
		n.eventually("the problem is reported", n.hasProblem("Secrets are unavailable", keyFile))
		n.eventually("a pod without Secrets runs", func() error {
			_, err := n.tryKubectl("", "exec", "plain", "--", "/demo", "write", "/dev/shm/note", "running")
			return err
		})
		n.write("config.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: meanwhile}}")
		n.eventually("other manifests are applied", func() error {
			_, err := n.tryKubectl("", "get", "configmap", "meanwhile")
			return err
		})
		if err := os.Rename(keyFile+".away", keyFile); err != nil {
			t.Fatal(err)
		}
		n.eventually("the Secrets are back", func() error { return hasPasswords(n) })
		n.running("needy")
		n.awaitState("paused", "Paused", "")
		n.holdfast("resume", "paused")
		n.awaitState("paused", "Good", "")
	})
	n.subtest("a backup needs the key", func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "backup")
		n.holdfast("backup", file)
		if !strings.HasPrefix(read(t, file), "age-encryption.org/") {
			t.Error("the backup is not encrypted")
		}
		n.holdfast("uninstall", "--yes")
		if out, err := n.try("restore", file); err == nil || !strings.Contains(out, "--encryption-key-file") {
			t.Errorf("restore without the key: %v\n%s", err, out)
		}
		n.holdfast("restore", "--encryption-key-file", keyFile, file)
		n.up()
		n.eventually("the Secrets are restored", func() error { return hasPasswords(n) })
	})
	n.subtest("turning it off", func(t *testing.T) {
		kill(t, n.report().PID)
		n.flags = w.configFlags(t, "security: {encryptSecrets: false}")
		n.up()
		n.eventually("the node has decrypted everything", func() error {
			if _, err := os.Stat(filepath.Join(n.root, "state", "encryption.json")); err == nil {
				return errors.New("it still has encryption settings")
			}
			return os.Remove(keyFile)
		})
		kill(t, n.report().PID)
		n.up()
		n.eventually("the Secrets are readable without the key", func() error { return hasPasswords(n) })
	})
}
