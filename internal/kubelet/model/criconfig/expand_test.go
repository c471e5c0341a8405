package criconfig

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestExpandStopsAtTheLimit(t *testing.T) {
	lookups := 0
	lookup := func(string) (string, bool) {
		lookups++
		return "12345", true
	}
	if got, fits := expand("$(A)$(A)", lookup, 10); !fits || got != "1234512345" {
		t.Errorf("at the limit: got %q, %t", got, fits)
	}
	lookups = 0
	if _, fits := expand(strings.Repeat("$(A)", 100), lookup, 10); fits || lookups != 3 {
		t.Errorf("above the limit: fits is %t after %d lookups", fits, lookups)
	}
}

func TestSizeLimits(t *testing.T) {
	mebibyte := strings.Repeat("x", 1<<20)
	big := []v1.EnvVar{{Name: "A", Value: mebibyte}}
	doubling := []v1.EnvVar{{Name: "V0", Value: "x"}}
	for i := range 24 {
		doubling = append(doubling, v1.EnvVar{Name: fmt.Sprint("V", i+1), Value: fmt.Sprintf("$(V%d)$(V%[1]d)", i)})
	}
	var prefixes []v1.EnvFromSource
	for i := range 10 {
		prefixes = append(prefixes, v1.EnvFromSource{Prefix: fmt.Sprint("P", i), SecretRef: &v1.SecretEnvSource{}})
	}
	keyRef := v1.EnvVar{Name: "K", ValueFrom: &v1.EnvVarSource{SecretKeyRef: &v1.SecretKeySelector{Key: "k"}}}
	sources := EnvSources{Secret: func(string) (*v1.Secret, error) {
		return &v1.Secret{Data: map[string][]byte{"k": []byte(mebibyte)}}, nil
	}}

	const (
		environment = ": the environment exceeds the limit of 8 MiB"
		commandLine = ": the expanded command line exceeds the limit of 8 MiB"
	)
	tests := map[string]struct {
		container v1.Container
		want      string
	}{
		"all that execve accepts": {v1.Container{EnvFrom: prefixes[:6], Args: slices.Repeat([]string{"$(P0k)"}, 6)}, "<nil>"},
		"doubling":                {v1.Container{Env: doubling}, "env[22]" + environment},
		"envFrom":                 {v1.Container{EnvFrom: prefixes}, "envFrom[7]" + environment},
		"valueFrom":               {v1.Container{Env: slices.Repeat([]v1.EnvVar{keyRef}, 10)}, "env[7]" + environment},
		"command":                 {v1.Container{Env: big, Command: []string{strings.Repeat("$(A)", 10)}}, "command" + commandLine},
		"args":                    {v1.Container{Env: big, Args: slices.Repeat([]string{"$(A)"}, 10)}, "args" + commandLine},
		"subPathExpr": {
			v1.Container{Env: big, VolumeMounts: []v1.VolumeMount{{Name: "data", SubPathExpr: "$(A)"}}},
			"subPathExpr of volume data: the expanded path exceeds the limit of 4096 bytes",
		},
	}
	configure := func(c *v1.Container) error {
		node, pod := testNode(), testPod()
		env, err := node.Env(pod, c, sources)
		if err != nil {
			return err
		}
		for i := range c.VolumeMounts {
			if _, err := SubPath(&c.VolumeMounts[i], IndexEnv(env)); err != nil {
				return err
			}
		}
		_, err = node.Container(ContainerInput{Pod: pod, Container: c, Env: env})
		return err
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			if got := fmt.Sprint(configure(&test.container)); got != test.want {
				t.Errorf("got %.200s, want %s", got, test.want)
			}
		})
	}
}
