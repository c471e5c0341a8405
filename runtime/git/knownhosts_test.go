package main

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"net"
	"slices"
	"testing"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/knownhosts"
)

func TestKnownHosts(t *testing.T) {
	newKey := func(seed byte) (ssh.Signer, string) {
		signer, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(bytes.Repeat([]byte{seed}, ed25519.SeedSize)))
		if err != nil {
			t.Fatal(err)
		}
		return signer, " " + string(ssh.MarshalAuthorizedKey(signer.PublicKey()))
	}
	host, key := newKey(1)
	authority, ca := newKey(2)
	_, other := newKey(3)
	certificate := &ssh.Certificate{Key: host.PublicKey(), CertType: ssh.HostCert, ValidPrincipals: []string{"git.test"}, ValidBefore: ssh.CertTimeInfinity}
	if err := certificate.SignCert(rand.Reader, authority); err != nil {
		t.Fatal(err)
	}

	const address, entry = "git.test:2222", "[git.test]:2222"
	for name, tt := range map[string]struct {
		file string
		want bool
	}{
		"exact":                    {entry + key, true},
		"capitals":                 {"[Git.TEST]:2222" + key, true},
		"hashed":                   {knownhosts.HashHostname(entry) + key, true},
		"no port":                  {"git.test" + key, true},
		"broken lines":             {"other ssh-rsa AAA\n|1|x" + other + "@x\n" + entry + key, true},
		"authority":                {"@cert-authority *.test" + ca, true},
		"key and another CA":       {"@cert-authority " + entry + other + entry + key, true},
		"another host":             {"other.test" + key, false},
		"another port":             {"[git.test]:2223" + key, false},
		"the port has another key": {entry + other + "git.test" + key, false},
		"another authority":        {"@cert-authority *" + other, false},
		"authority of other hosts": {"@cert-authority *.example" + ca, false},
		"revoked key":              {"@cert-authority *" + ca + "@revoked *" + key, false},
		"revoked authority":        {"@cert-authority *" + ca + "@revoked *" + ca, false},
		"commented out":            {"# " + entry + key, false},
	} {
		hosts, err := parseKnownHosts(tt.file)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if tt.want && !hosts.has(hosts.entry(address)) {
			t.Errorf("%s: the host is not listed", name)
		}
		// The server presents the first of the client's algorithms for which it has a key.
		presented := host.PublicKey()
		if algorithms := hosts.algorithms(address); slices.Index(algorithms, certificate.Type()) < slices.Index(algorithms, presented.Type()) {
			presented = certificate
		}
		if err := hosts.check(address, &net.TCPAddr{}, presented); (err == nil) != tt.want {
			t.Errorf("%s: got %v, want accepted: %t", name, err, tt.want)
		}
	}
	if _, err := parseKnownHosts("@revoked * ssh-rsa AAA\n"); err == nil {
		t.Error("an invalid revocation is skipped")
	}
}
