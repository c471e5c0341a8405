package kubeletcmd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/version"
	"github.com/holdfast-dev/holdfast/test/harness/distros"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const configHead = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n"

func writeFile(t *testing.T, dir, name, text string) string {
	t.Helper()
	file := filepath.Join(dir, name)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func wantLines(t *testing.T, got string, want ...string) {
	t.Helper()
	for _, text := range want {
		if strings.Count(got, text) != 1 {
			t.Errorf("got:\n%s\nwant %q once", got, text)
		}
	}
}

func TestDistributionsValidate(t *testing.T) {
	for _, d := range distros.All() {
		t.Run(d.Name, func(t *testing.T) {
			args, err := d.Args(t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			if _, stderr, err := runConfig(append([]string{"validate"}, args...)...); err != nil {
				t.Errorf("%v:\n%s", err, stderr)
			}
		})
	}
}

// Starting and validating report the same problems, all at once.
func TestValidateLikeStart(t *testing.T) {
	config := writeFile(t, t.TempDir(), "config.yaml", configHead+"port: many\nevictionHard: {memory.available: much}\nstaticPodURL: ftp://host\n")
	args := []string{
		"--config", config, "--node-ip=banana", "--cloud-provider=aws", "--node-labels=node-role.kubernetes.io/worker", "--max_pods=x",
		"--bootstrap-kubeconfig=b", "--image-credential-provider-bin-dir=/bin", "--pod-checkpoint-max-age=1h", "--hostname-override= ",
		"--read-only-many=no",
	}
	want := []string{
		config + ":3: port: ", config + ":4: evictionHard", "staticPodURL", `--node-ip "banana"`, `--cloud-provider "aws"`, "[node-role.kubernetes.io/worker]",
		`--max-pods: "x"`, "--bootstrap-kubeconfig needs", "go together", "add --pod-checkpoint", "node name: ", `--read-only-many "no"`,
	}
	_, stderr, err := runConfig(append([]string{"validate"}, args...)...)
	if !errors.Is(err, ErrReported) {
		t.Errorf("validate: got %v, want %v", err, ErrReported)
	}
	wantLines(t, stderr, want...)

	_, err = runKubeletCommand(args...)
	if err == nil {
		t.Fatal("the kubelet started")
	}
	wantLines(t, err.Error(), want...)
}

func runKubeletCommand(args ...string) (string, error) {
	cmd := New("kubelet")
	var out strings.Builder
	cmd.SetOut(&out)
	cmd.SetArgs(args)
	cmd.SilenceUsage, cmd.SilenceErrors = true, true
	err := cmd.Execute()
	return out.String(), err
}

// A missing file is a warning, and an invalid one an error.
func TestValidateFiles(t *testing.T) {
	dir := t.TempDir()
	args := func(file string) []string {
		return []string{
			"validate", "--kubeconfig", file, "--tls-cert-file", file, "--tls-private-key-file", file, "--config-dir", filepath.Join(dir, "none"),
			"--image-credential-provider-config", file, "--image-credential-provider-bin-dir", dir,
		}
	}
	settings := []string{"--kubeconfig: ", "tlsCertFile: ", "--image-credential-provider-config: "}
	_, stderr, err := runConfig(args(filepath.Join(dir, "none"))...)
	if err != nil {
		t.Errorf("missing files: %v\n%s", err, stderr)
	}
	for _, setting := range append(settings, "--config-dir: ") {
		wantLines(t, stderr, "Warning: "+setting+"not usable on this host")
	}
	_, stderr, err = runConfig(args(writeFile(t, dir, "junk", "junk"))...)
	if err == nil {
		t.Error("invalid files are accepted")
	}
	for _, setting := range settings {
		wantLines(t, stderr, "\n"+setting)
	}
}

// What would prevent the start on this host is an error only in this host's own configuration.
func TestValidateOwnConfiguration(t *testing.T) {
	dir := t.TempDir()
	kubeconfig := writeFile(t, dir, "kubeconfig", `{"apiVersion": "v1", "kind": "Config", "current-context": "x",
		"contexts": [{"name": "x", "context": {"cluster": "x", "user": "x"}}],
		"clusters": [{"name": "x", "cluster": {"server": "https://api.invalid"}}], "users": [{"name": "x", "user": {"token": "t"}}]}`)
	const suitable = configHead + "failCgroupV1: false\nfailSwapOn: false\n"
	for name, test := range map[string]struct{ setting, flag, want string }{
		"nothing":             {},
		"too little memory":   {setting: "kubeReserved: {memory: 1Pi}\n", want: "would not start on this host"},
		"no certificate":      {setting: "tlsCertFile: " + dir + "/none\ntlsPrivateKeyFile: " + dir + "/none\n", want: "tlsCertFile: "},
		"no drop-in location": {flag: "--config-dir=" + dir + "/none", want: "--config-dir"},
	} {
		config := writeFile(t, dir, "config.yaml", suitable+test.setting)
		for _, nodeConfig := range []string{config, kubeconfig} {
			cmd, opts := &cobra.Command{}, &options{}
			cmd.SetContext(t.Context())
			opts.AddTo(cmd.Flags())
			testkit.Must(t, cmd.Flags().Parse(append(strings.Fields(test.flag), "--kubeconfig", kubeconfig, "--root-dir", dir)))

			warnings, err := validate(cmd, opts, validation{files: []string{config}, nodeConfig: nodeConfig})
			wantErr := nodeConfig == config && test.want != ""
			if (err != nil) != wantErr || !strings.Contains(fmt.Sprint(warnings, err), test.want) {
				t.Errorf("%s: got the warnings %q and the error %v; want %q, as an error: %t", name, warnings, err, test.want, wantErr)
			}
		}
	}
}

func TestValidateSaysThatTheHostWasNotChecked(t *testing.T) {
	config := writeFile(t, t.TempDir(), "config.yaml", configHead)
	cmd, opts := &cobra.Command{}, &options{}
	cmd.SetContext(t.Context())
	opts.AddTo(cmd.Flags())
	testkit.Must(t, cmd.Flags().Parse([]string{"--config", config}))

	warnings, err := validate(cmd, opts, validation{nodeConfig: config})
	if err != nil || !strings.Contains(fmt.Sprint(warnings), "this host was not checked") {
		t.Errorf("got the warnings %q and the error %v, want only a warning", warnings, err)
	}
}

func TestValidateEnvironmentFiles(t *testing.T) {
	dir := t.TempDir()
	config := writeFile(t, dir, "config.yaml", configHead)
	written := writeFile(t, dir, "kubeadm-flags.env", `KUBELET_KUBEADM_ARGS="--pod-infra-container-image=pause --max-pods -1 -v4 --network-plugin=cni"`+"\n")
	extra := writeFile(t, dir, "kubelet", "# the operator's\nHTTP_PROXY=http://proxy\nKUBELET_EXTRA_ARGS=--pod-checkpoint --max_pods=5 --port=0\n")

	_, stderr, err := runConfig("validate", config) // finds the file beside it
	if err == nil {
		t.Error("invalid flags in kubeadm-flags.env are accepted")
	}
	wantLines(t, stderr, "Warning: "+written+":1: --pod-infra-container-image has no effect", written+":1: --max-pods: maxPods: -1", `"--network-plugin" is not a flag`)

	_, stderr, _ = runConfig("validate", extra, config, written)
	wantLines(t, stderr, extra+":3: --port: port: 0")
	if strings.Contains(stderr, "maxPods") {
		t.Errorf("KUBELET_EXTRA_ARGS does not override KUBELET_KUBEADM_ARGS:\n%s", stderr)
	}

	if _, stderr, err := runConfig("validate", config, extra, "--port=10250"); err != nil {
		t.Errorf("the command line does not override an environment file: %v\n%s", err, stderr)
	}
}

func TestVersion(t *testing.T) {
	for arg, want := range map[string]string{
		"--version":      "Kubernetes " + version.Kubernetes + "\n",
		"--version=true": "Kubernetes " + version.Kubernetes + "\n",
		"--version=raw":  `GitVersion:"` + version.Kubernetes + `"`,
	} {
		if got, err := runKubeletCommand(arg); err != nil || !strings.Contains(got, want) {
			t.Errorf("%s: got %q, %v, want %q", arg, got, err, want)
		}
	}
	if _, err := runKubeletCommand("--version=long"); err == nil {
		t.Error("--version=long is accepted")
	}
}

func TestValidateInPlaceWithIncompleteInput(t *testing.T) {
	dir := t.TempDir()
	validate := func(config string) string {
		_, stderr, err := runConfig("validate", "--in-place", "--root-dir", dir, config)
		if err == nil {
			t.Errorf("%s is accepted without an upstream kubelet", config)
		}
		return stderr
	}
	if got := validate(filepath.Join(dir, "typo.yaml")); strings.Count(got, "\n") != 1 {
		t.Errorf("got:\n%s\nwant only the missing file", got)
	}
	wantLines(t, validate(writeFile(t, dir, "config.yaml", configHead)), "Warning: only static pods were checked")
	wantLines(t, validate(writeFile(t, dir, "node.yaml", configHead+"kubelet: {}\n")), "for the fields of this file")
}

func TestValidateInPlacePrintsEachStaticPod(t *testing.T) {
	root, manifests, logs := t.TempDir(), t.TempDir(), t.TempDir()
	writeFile(t, root, "memory_manager_state", "")
	for name, uid := range map[string]string{"kept": "own-uid", "older": strings.Repeat("1", 32), "lost": strings.Repeat("2", 32)} {
		for _, dir := range []string{filepath.Join(root, "pods", uid), filepath.Join(logs, "default_"+name+"-n_"+uid)} {
			if err := os.MkdirAll(dir, 0o755); err != nil {
				t.Fatal(err)
			}
		}
	}
	const pod = "apiVersion: v1\nkind: Pod\nspec: {containers: [{name: c, image: i}]}\nmetadata: "
	writeFile(t, manifests, "kept.manifest", pod+"{name: kept, uid: own-uid}\n")
	writeFile(t, manifests, "older.yaml", pod+"{name: older}\n")
	config := writeFile(t, root, "config.yaml", configHead+"staticPodPath: "+manifests+"\npodLogsDir: "+logs+"\n")

	stdout, stderr, err := runConfig("validate", "--in-place", "--root-dir", root, "--hostname-override", "n", config)
	if err == nil || strings.Count(stdout+stderr, "static pod default/") != 3 {
		t.Errorf("got %v and\n%s%s\nwant an error, and one line for each of three pods", err, stdout, stderr)
	}
	wantLines(t, stdout, "static pod default/kept-n stays")
	wantLines(t, stderr, "static pod default/older-n restarts once", "static pod default/lost-n STOPS")
}
