package podrun

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

func parse(t *testing.T, text string) []manifest.Document {
	t.Helper()
	result := apikinds.NewParser().Parse("f.yaml", []byte(text))
	if len(result.Problems) > 0 {
		t.Fatal(result.Problems)
	}
	return result.Documents
}

func podText(annotation, policy, container string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: Pod, metadata: {name: p, annotations: {%s: %q}}, "+
		"spec: {restartPolicy: %s, containers: [{name: first, image: i, %s}, {name: second, image: i}]}}", defaultContainerAnnotation, annotation, policy, container)
}

func jobText(spec string) string {
	return "{apiVersion: batch/v1, kind: Job, metadata: {name: j}, spec: {template: {spec: {restartPolicy: Never, containers: [{name: app, image: i}]}}, " + spec + "}}"
}

func TestValidate(t *testing.T) {
	stdin, raw, detach := Options{Stdin: strings.NewReader("")}, Options{Raw: true}, Options{Detach: true}
	for name, test := range map[string]struct {
		text    string
		options Options
		want    string // a substring of the error; empty for none
	}{
		"a Pod and a Job":           {podText("", "Never", "") + "\n---\n" + jobText(""), Options{}, "2 Pods or Jobs"},
		"input":                     {podText("", "Never", ""), stdin, ""},
		"input and restarts":        {podText("", "OnFailure", ""), stdin, "set restartPolicy: Never"},
		"input and own restarts":    {podText("", "Never", "restartPolicy: OnFailure"), stdin, "set restartPolicy: Never"},
		"raw and restarts":          {podText("", "OnFailure", ""), raw, ""},
		"a terminal":                {podText("", "Never", "tty: true"), raw, "remove the field tty"},
		"another's terminal":        {podText("second", "Never", "tty: true"), raw, ""},
		"an unknown main container": {podText("third", "Never", ""), raw, `"third", which does not exist`},
		"no main container needed":  {podText("third", "Never", ""), Options{}, ""},
		"scheduling gates":          {strings.Replace(jobText(""), "restartPolicy", "schedulingGates: [{name: g}], restartPolicy", 1), Options{}, "schedulingGates"},
		"suspended":                 {jobText("suspend: true"), Options{}, "f.yaml:1: Job default/j: spec.suspend"},
		"suspended and detached":    {jobText("suspend: true"), detach, ""},
		"no parallelism":            {jobText("parallelism: 0"), Options{}, "never finishes"},
		"no completions":            {jobText("completions: 0"), Options{}, ""},
		"raw and parallel":          {jobText("parallelism: 2"), raw, "one pod at a time"},
		"raw and sequential":        {jobText("completions: 2"), raw, ""},
		"input and retries":         {jobText(""), stdin, "backoffLimit: 0"},
		"input and completions":     {jobText("backoffLimit: 0, completions: 2"), stdin, "single attempt"},
		"input and one attempt":     {jobText("backoffLimit: 0"), stdin, ""},
	} {
		t.Run(name, func(t *testing.T) {
			test.options.Documents = parse(t, test.text)
			err := test.options.Validate()
			isOtherError := err != nil && (code(err) != CodeInvalid || !strings.Contains(err.Error(), test.want))
			if (err == nil) != (test.want == "") || isOtherError {
				t.Errorf("got %v, want %q", err, test.want)
			}
		})
	}
}

func TestImageArgs(t *testing.T) {
	for name, test := range map[string]struct {
		entrypoint, command, args, want []string
	}{
		"neither":            {entrypoint: []string{"entry"}, want: []string{"entry", "default"}},
		"args":               {entrypoint: []string{"entry"}, args: []string{"a"}, want: []string{"entry"}},
		"command":            {entrypoint: []string{"entry"}, command: []string{"c"}},
		"cleared entrypoint": {entrypoint: []string{""}, want: []string{"default"}},
	} {
		host := RawHost{ImageCommand: func(context.Context, string) ([]string, []string, error) {
			return test.entrypoint, []string{"default"}, nil
		}}
		got, err := host.imageArgs(t.Context(), &v1.Container{Command: test.command, Args: test.args})
		if err != nil || !slices.Equal(got, test.want) {
			t.Errorf("%s: got %q, %v, want %q", name, got, err, test.want)
		}
	}
}
