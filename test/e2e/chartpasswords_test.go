//go:build full

package e2e

import (
	"encoding/base64"
	"strconv"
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
