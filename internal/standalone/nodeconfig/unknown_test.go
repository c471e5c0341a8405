package nodeconfig

import (
	"strings"
	"testing"
)

func TestSuggestions(t *testing.T) {
	for text, want := range map[string]string{
		"nodeNmae: a":                              `line 1: unknown field "nodeNmae" (did you mean "nodeName"?)`,
		"podCidr: a":                               `did you mean "podCIDR"?`,
		"rootdirectory: a":                         `did you mean "rootDir"?`,
		"maxPods: 20":                              `did you mean "maxPods" in the section kubelet?`,
		"colour: red":                              "valid fields: apiVersion, kind",
		"kubelet: {maxPod: 20}":                    `unknown field "kubelet.maxPod" (did you mean "maxPods"?)`,
		"kubelet: {resolveConf: a}":                `did you mean "resolvConf"?`,
		"manifestURL: {heders: {}}":                `did you mean "headers"?`,
		"images:\n  mirors: []":                    `line 2: images: unknown field "mirors" (did you mean "mirrors"?)`,
		"runtimeHandlers: [{bin: a}]":              `runtimeHandlers[0]: unknown field "bin" (did you mean "binary"?)`,
		"kubelet: {userNamespaces: {idPerPod: 1}}": `line 1: kubelet.userNamespaces: unknown field "idPerPod" (did you mean "idsPerPod"?)`,
		// What the decoder accepts remains valid.
		"images: {Mirrors: []}":                                 "",
		"runtimeHandlers: [&a {name: a}, {<<: *a, binary: /b}]": "",
	} {
		err := checkShape([]byte(text))
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}
