//go:build full

package e2e

import (
	"encoding/base64"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// TestChartPasswords follows the passwords that charts generate. Each subtest has releases of its own.
func TestChartPasswords(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	n.subtest("an upgrade", func(t *testing.T) { testUpgradeRetainsPassword(t, n) })
	n.subtest("an edit that would replace them", func(t *testing.T) { testEditThatReplacesPasswordsIsHeld(t, n) })
	n.subtest("a repeated installation", func(t *testing.T) { testRepeatedInstallationRetainsPassword(t, n) })
	n.subtest("an edited installation", func(t *testing.T) { testEditedInstallationRetainsPassword(t, n) })
	n.subtest("an edit between two failures", func(t *testing.T) { testRepeatedInstallationAppliesEdit(t, n) })
}

// testUpgradeRetainsPassword takes a generated password through an upgrade, a rollback and its Secret's deletion.
func testUpgradeRetainsPassword(t *testing.T, n *node) {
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

// testEditThatReplacesPasswordsIsHeld edits the host in a URL that also contains a generated password.
func testEditThatReplacesPasswordsIsHeld(t *testing.T, n *node) {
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

// testRepeatedInstallationRetainsPassword has a first installation fail after it has created a claim and a random password.
func testRepeatedInstallationRetainsPassword(_ *testing.T, n *node) {
	const secret = "---\n{apiVersion: v1, kind: Secret, metadata: {name: retried}, stringData: {password: '{{ randAlpha 16 }}'}}\n"
	const late = "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: late, namespace: late}}\n"
	n.write("retried.yaml", n.inlineChart("retried", secret+claimOf("retried", "1Mi")+late))
	n.waitForFileProblem(health.HelmReleaseFailed, "retried.yaml", "retrying")
	first := n.kubectl("get", "secret", "retried", "-o", "jsonpath={.data.password}")

	n.kubectl("create", "namespace", "late")
	n.awaitRelease("retried", "deployed")
	n.prints(first, "get", "secret", "retried", "-o", "jsonpath={.data.password}")
}

// testEditedInstallationRetainsPassword edits the values between two attempts of a first installation.
func testEditedInstallationRetainsPassword(_ *testing.T, n *node) {
	const secret = "---\n{apiVersion: v1, kind: Secret, metadata: {name: %s}, " +
		"stringData: {random: '{{ randAlpha 16 }}'}, data: {chosen: '{{ b64enc .Values.chosen }}'}}\n"
	const late = "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: %s, namespace: '{{ .Values.namespace }}'}}\n"
	releases := map[string]string{"edited-client": `serverSide: "false"`, "edited-server": `serverSide: "true"`}
	write := func(name, values string) {
		template := fmt.Sprintf(secret, name) + claimOf(name, "1Mi") + fmt.Sprintf(late, name)
		n.write(name+".yaml", n.inlineChart(name, template, "failurePolicy: abort", releases[name], "values: "+values))
	}
	for name := range releases {
		write(name, "{chosen: old, namespace: typo}")
	}

	for name := range releases {
		n.waitForFileProblem(health.HelmReleaseFailed, name+".yaml", "typo")
		first := n.kubectl("get", "secret", name, "-o", "jsonpath={.data.random}")
		write(name, "{chosen: new, namespace: default}")
		n.awaitRelease(name, "deployed")
		n.prints(first, "get", "secret", name, "-o", "jsonpath={.data.random}")
		n.prints(base64.StdEncoding.EncodeToString([]byte("new")), "get", "secret", name, "-o", "jsonpath={.data.chosen}")
	}
}

// testRepeatedInstallationAppliesEdit edits a password, and lets the next attempt fail before it reaches the Secret.
func testRepeatedInstallationAppliesEdit(_ *testing.T, n *node) {
	const secret = "---\n{apiVersion: v1, kind: Secret, metadata: {name: twice}, stringData: {random: '{{ randAlpha 16 }}', chosen: %s}}\n"
	const late = "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: late, namespace: typo}}\n"
	const early = "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: early, namespace: later, annotations: {helm.sh/hook: pre-install}}}\n"
	n.write("twice.yaml", n.inlineChart("twice", fmt.Sprintf(secret, "old")+claimOf("twice", "1Mi")+late))
	n.waitForFileProblem(health.HelmReleaseFailed, "twice.yaml", "typo")
	random := n.kubectl("get", "secret", "twice", "-o", "jsonpath={.data.random}")

	n.write("twice.yaml", n.inlineChart("twice", fmt.Sprintf(secret, "new")+claimOf("twice", "1Mi")+early))
	n.waitForFileProblem(health.HelmReleaseFailed, "twice.yaml", "later")
	n.kubectl("create", "namespace", "later")
	n.awaitRelease("twice", "deployed")
	n.prints(random, "get", "secret", "twice", "-o", "jsonpath={.data.random}")
	n.prints(base64.StdEncoding.EncodeToString([]byte("new")), "get", "secret", "twice", "-o", "jsonpath={.data.chosen}")
}
