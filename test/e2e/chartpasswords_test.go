//go:build full

package e2e

import (
	"encoding/base64"
	"strconv"
	"strings"
	"testing"
)

// TestUpgradeRetainsPassword takes a generated password through an upgrade, a rollback and its Secret's deletion.
func TestUpgradeRetainsPassword(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	for name, serverSide := range map[string]bool{"client": false, "server": true} {
		template := "---\n# password\n{apiVersion: v1, kind: Secret, metadata: {name: " + name + "}, data: {" +
			"password: '{{ .Values.password | default (randAlpha 16) | b64enc }}', note: '{{ b64enc .Values.note }}'}}\n" +
			"---\n# certificate\n{apiVersion: v1, kind: Secret, metadata: {name: " + name + "-tls}, " +
			"stringData: {crt: '-----BEGIN CERTIFICATE----- {{ randAlpha 16 }}'}}\n"
		apply := func(values string) {
			n.write(name+".yaml", n.inlineChart(name, template, "serverSide: '"+strconv.FormatBool(serverSide)+"'", "values: "+values))
			n.holdfast("wait", name)
		}
		encode := func(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }
		expect := func(password, note string) {
			t.Helper()
			n.prints(password+" "+encode(note), "get", "secret", name, "-o", "jsonpath={.data.password} {.data.note}")
		}
		certificate := func() string { return n.kubectl("get", "secret", name+"-tls", "-o", "jsonpath={.data.crt}") }

		apply("{note: first}")
		generated := n.kubectl("get", "secret", name, "-o", "jsonpath={.data.password}")
		before := certificate()
		apply("{note: second}")
		expect(generated, "second")
		if certificate() == before {
			t.Error("the upgrade has retained a certificate")
		}

		n.kubectl("delete", "secret", name)
		expect(generated, "second")

		apply("{note: third, password: chosen}")
		expect(encode("chosen"), "third")
		n.holdfast("rollback", name, "2")
		expect(generated, "second")
	}
}

// TestEditThatReplacesPasswordsIsHeld edits the host in a URL that also contains a generated password.
func TestEditThatReplacesPasswordsIsHeld(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	chart := func(name, objects, values string) string {
		secret := "{{- $password := .Values.password | default (randAlpha 16) }}\n---\n# password\n" +
			"{apiVersion: v1, kind: Secret, metadata: {name: " + name + "}, " +
			"stringData: {password: '{{ $password }}', url: 'pg://app:{{ $password }}@{{ .Values.host }}'}}\n"
		return n.namedChart(name, name, secret+objects, "values: "+values)
	}
	value := func(secret, key string) string {
		return n.kubectl("get", "secret", secret, "-o", "go-template={{.data."+key+" | base64decode}}")
	}
	awaitHost := func(secret, host string) {
		t.Helper()
		n.eventually("the URL has the host "+host, func() error { return containsAll(value(secret, "url"), "@"+host) })
	}
	data := strings.Replace(claimOf("db", "1Mi"), "---\n", "---\n# data\n", 1)

	n.write("db.yaml", chart("db", data, "{host: one}"))
	n.write("cache.yaml", chart("cache", "", "{host: one}"))
	n.holdfast("wait", "db")
	n.holdfast("wait", "cache")
	password := value("db", "password")

	n.write("db.yaml", chart("db", data, "{host: two}"))
	n.write("cache.yaml", chart("cache", "", "{host: two}"))
	awaitHost("cache", "two") // a release without data is not held
	n.awaitOutput("status db", "Held", "Secret default/db: password, url")
	if got := value("db", "url"); got != "pg://app:"+password+"@one" {
		t.Errorf("the held edit has changed the URL to %q", got)
	}

	n.write("db.yaml", chart("db", data, "{host: two, password: "+password+"}"))
	awaitHost("db", "two")
	if got := value("db", "password"); got != password {
		t.Errorf("the password is %q, want %q", got, password)
	}

	n.write("db.yaml", annotated(chart("db", data, "{host: three}"), `holdfast.dev/preflight: "false"`))
	awaitHost("db", "three")
	if value("db", "password") == password {
		t.Error("the unchecked edit has retained the password")
	}
}
