package main

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/knownhosts"
	"golang.org/x/sys/unix"
)

// knownHosts verifies host keys. It adds to package knownhosts what OpenSSH does: names match in any case,
// an invalid line is skipped, an entry without a port applies to a port that has no entry, and the key in a
// certificate may be known by itself.
type knownHosts struct {
	// Both also have the revoked keys.
	keys, authorities ssh.HostKeyCallback
}

func parseKnownHosts(text string) (knownHosts, error) {
	var keys, authorities []string
	for i, line := range strings.Split(text, "\n") {
		fields := strings.Fields(line)
		marker := ""
		if len(fields) > 0 && fields[0][0] == '@' {
			marker, fields = fields[0], fields[1:]
		}
		if len(fields) == 0 {
			continue
		}
		if fields[0][0] != '|' { // a hashed name is in base64
			fields[0] = strings.ToLower(fields[0])
		}
		line = marker + " " + strings.Join(fields, " ")

		_, err := newCallback(line)
		switch {
		case err != nil && marker == "@revoked":
			return knownHosts{}, fmt.Errorf("line %d: the revoked key is invalid; correct or remove the line", i+1)
		case err != nil:
		case marker == "@revoked":
			keys = append(keys, line)
			authorities = append(authorities, line)
		case marker == "@cert-authority":
			authorities = append(authorities, line)
		default:
			keys = append(keys, line)
		}
	}

	checkKey, errKeys := newCallback(keys...)
	checkCertificate, errAuthorities := newCallback(authorities...)
	return knownHosts{checkKey, checkCertificate}, errors.Join(errKeys, errAuthorities)
}

// newCallback passes lines to package knownhosts, which reads only files. The file is in memory, so that a
// poll writes nothing to the disk.
func newCallback(lines ...string) (ssh.HostKeyCallback, error) {
	fd, err := unix.MemfdCreate("known_hosts", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("memfd_create", err)
	}
	file := os.NewFile(uintptr(fd), fmt.Sprintf("/proc/self/fd/%d", fd))
	defer file.Close()
	if _, err := file.WriteString(strings.Join(lines, "\n")); err != nil {
		return nil, err
	}
	return knownhosts.New(file.Name())
}

// listed returns the keys that a callback has for an address. Package knownhosts reveals them only in the error
// for a key that does not match.
func listed(check ssh.HostKeyCallback, address string) []knownhosts.KnownKey {
	dummy, _ := ssh.NewPublicKey(make(ed25519.PublicKey, ed25519.PublicKeySize)) // the size is valid
	if mismatch, ok := errors.AsType[*knownhosts.KeyError](check(address, &net.TCPAddr{}, dummy)); ok {
		return mismatch.Want
	}
	return nil
}

// has reports whether a key or a CA is listed for an address.
func (h knownHosts) has(address string) bool {
	return len(listed(h.keys, address))+len(listed(h.authorities, address)) > 0
}

// entry returns the address under which a server is listed.
func (h knownHosts) entry(address string) string {
	if h.has(address) {
		return address
	}
	host, _, _ := net.SplitHostPort(address) // sshAddress has joined it
	return net.JoinHostPort(host, "22")
}

// check is an [ssh.HostKeyCallback].
func (h knownHosts) check(address string, remote net.Addr, key ssh.PublicKey) error {
	address = h.entry(address)
	certificate, ok := key.(*ssh.Certificate)
	if !ok {
		return h.keys(address, remote, key)
	}
	for _, part := range []ssh.PublicKey{certificate.Key, certificate.SignatureKey} {
		if revoked, ok := errors.AsType[*knownhosts.RevokedError](h.keys(address, remote, part)); ok {
			return revoked
		}
	}
	err := h.keys(address, remote, certificate.Key)
	if err != nil && len(listed(h.authorities, address)) > 0 {
		return h.authorities(address, remote, certificate)
	}
	return err
}

// algorithms returns the host key algorithms, beginning with those that can be verified for an address. A
// server has several keys, and might otherwise present a key that the file lacks.
func (h knownHosts) algorithms(address string) []string {
	address = h.entry(address)
	supported := ssh.SupportedAlgorithms().HostKeys
	var preferred []string
	for _, known := range listed(h.keys, address) {
		if known.Key.Type() == ssh.KeyAlgoRSA {
			preferred = append(preferred, ssh.KeyAlgoRSASHA512, ssh.KeyAlgoRSASHA256)
		} else {
			preferred = append(preferred, known.Key.Type())
		}
	}
	certificates := slices.DeleteFunc(slices.Clone(supported), func(name string) bool { return !strings.Contains(name, "-cert-") })
	return slices.Concat(preferred, certificates, supported)
}
