package kubeletcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/clusternode"
	"github.com/holdfast-dev/holdfast/internal/clusternode/handover"
	"github.com/holdfast-dev/holdfast/internal/kubelet/kubeletconfig"
	"github.com/holdfast-dev/holdfast/internal/lib/envfile"
)

// The files of a kubeadm node.
const (
	kubeadmConfig      = "/var/lib/kubelet/config.yaml"
	kubeadmEnvironment = "kubeadm-flags.env" // beside the configuration
)

// kubeadmFlags are the flags that kubeadm's unit passes before those of its environment files.
var kubeadmFlags = envfile.Variable{
	Name:  "KUBELET_KUBECONFIG_ARGS",
	Value: "--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf",
}

// operatorEnvironments are the operator's environment files, from the deb and the rpm package.
var operatorEnvironments = []string{"/etc/default/kubelet", "/etc/sysconfig/kubelet"}

func newValidate(invocation string, opts *options) *cobra.Command {
	var inPlace bool
	cmd := &cobra.Command{
		Use:   "validate [FILE ...]",
		Short: "Report all errors in a configuration",
		Long: `Prints each error that would prevent a kubelet from starting, one per line, with
its file and line or flag, the field, and the remedy. An unknown field is an error
too. With --kubeconfig, the command also checks that this host suits the
configuration. For the node's own configuration, /var/lib/kubelet/config.yaml, an
unsuitable host or a missing file that the start needs is an error. For any other
it is a warning, because that configuration may be meant for another host.

A FILE is either a value for --config, or a systemd environment file whose
variables contain flags. Given neither flags nor an environment file, the command
reads a kubeadm node's: kubeadm-flags.env next to the configuration, which defaults
to /var/lib/kubelet/config.yaml, and with it /etc/default/kubelet and
/etc/sysconfig/kubelet.

On a host with an upstream kubelet, the command also reads the root directory, the
static pod manifests and the node's pods in the API, and warns of each pod that
replacing that kubelet would disturb. With --in-place these warnings, and those
about the host, are errors, and each static pod gets one line that says whether
it stays, restarts once, starts or stops.

The exit code is 0 if the configuration is valid, and 1 if it is not.`,
		Example: "  " + invocation + `
  ` + invocation + ` --in-place
  ` + invocation + ` config.yaml kubeadm-flags.env
  ` + invocation + ` --config config.yaml --config-dir conf.d --max-pods 50`,
		RunE: func(cmd *cobra.Command, files []string) error {
			warnings, err := validate(cmd, opts, validation{files: files, inPlace: inPlace, nodeConfig: kubeadmConfig})
			printWarnings(cmd, unique(warnings))
			if err != nil {
				lines := unique(strings.Split(err.Error(), "\n"))
				fmt.Fprintln(cli.Escape(cmd.ErrOrStderr()), strings.Join(lines, "\n"))
				return ErrReported
			}
			return nil
		},
		ValidArgsFunction: cli.CompleteManifests,
	}
	cmd.Flags().BoolVar(&inPlace, "in-place", false, "fail unless this host's upstream kubelet can be replaced without disturbing a pod")
	return cmd
}

// A validation is one run of the command.
type validation struct {
	files   []string
	inPlace bool
	// nodeConfig is the configuration file of this host's kubelet.
	nodeConfig string
}

// validate checks each configuration among the files, combined with the flags of the command line and
// of the environment files. With inPlace, it prints the static pods that would stay.
func validate(cmd *cobra.Command, opts *options, v validation) (warnings []string, err error) {
	ctx, flags := cmd.Context(), cmd.Flags()
	configs, environments := classify(v.files)
	var variables []envfile.Variable
	hasFlags := len(environments) > 0 || anyKubeletFlag(flags)
	if !hasFlags && len(configs) <= 1 {
		configs, environments = kubeadmFiles(configs)
		if len(environments) > 0 {
			variables = append(variables, kubeadmFlags)
		}
	}
	errs := []error{applyEnvironments(flags, opts, variables, environments)}

	sources := opts.Sources()
	sources.Strict = true
	if len(configs) == 0 {
		configs = []string{sources.File}
	}
	isOwn := func(file string) bool { return isSameFile(file, v.nodeConfig) }
	if _, err := os.Stat(sources.Dir); sources.Dir != "" && errors.Is(err, fs.ErrNotExist) && !slices.ContainsFunc(configs, isOwn) {
		warnings = append(warnings, fmt.Sprintf("--config-dir: not usable on this host: %v", err))
		sources.Dir = ""
	}

	for _, file := range configs {
		sources.File = file
		cfg, ignored, errLoad := opts.load(sources)
		missing, errFiles := cfg.CheckFiles(isOwn(file))
		warnings = slices.Concat(warnings, ignored, missing)
		errs = append(errs, errLoad, errFiles)
		_, unreadable := errors.AsType[*fs.PathError](errLoad)
		switch {
		case unreadable:
			// The node is not checked, because the findings would be about the default configuration.
		case v.inPlace:
			if cfg.Kubeconfig == "" {
				warnings = append(warnings, "only static pods were checked: if the node is in a cluster, pass the kubelet's --kubeconfig")
			}
			report := checkHandover(ctx, &cfg, true)
			for _, line := range report.Unaffected {
				fmt.Fprintln(cli.Escape(cmd.OutOrStdout()), line)
			}
			errs = slices.Concat(errs, asErrors(cfg.CheckHost()), asErrors(report.Findings))
		case cfg.Kubeconfig == "" && isOwn(file):
			warnings = append(warnings, "this host was not checked, because --kubeconfig is missing: pass all of the kubelet's flags, or no arguments on a kubeadm node")
		case cfg.Kubeconfig == "":
			// This is not a node's whole command line.
		case isOwn(file):
			errs = append(errs, asErrors(cfg.CheckHost())...)
			warnings = append(warnings, checkHandover(ctx, &cfg, false).Findings...)
		default:
			warnings = slices.Concat(warnings, cfg.CheckHost(), checkHandover(ctx, &cfg, false).Findings)
		}
	}
	return warnings, errors.Join(errs...)
}

func isSameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

func asErrors(findings []string) (errs []error) {
	for _, finding := range findings {
		errs = append(errs, errors.New(finding))
	}
	return errs
}

// checkHandover returns why the kubelet would disturb the pods of an upstream kubelet. With needUpstream,
// the absence of that kubelet is a finding too.
func checkHandover(ctx context.Context, cfg *clusternode.Config, needUpstream bool) handover.Report {
	report, err := cfg.CheckHandover(ctx)
	if err != nil && (needUpstream || !errors.Is(err, clusternode.ErrNoUpstream)) {
		report.Findings = append(report.Findings, "cannot check whether the upstream kubelet can be replaced: "+err.Error())
	}
	return report
}

// classify separates configuration files from environment files. An unreadable file counts as a
// configuration, whose loader reports it.
func classify(files []string) (configs, environments []string) {
	for _, file := range files {
		// Only a regular file is inspected, because a pipe can be read only once.
		if info, err := os.Stat(file); err == nil && info.Mode().IsRegular() {
			data, _ := os.ReadFile(file)
			if slices.Contains(operatorEnvironments, file) || kubeletconfig.IsEnvironmentFile(file, data) {
				environments = append(environments, file)
				continue
			}
		}
		configs = append(configs, file)
	}
	return configs, environments
}

// anyKubeletFlag reports whether the command line sets one of the kubelet's own flags.
func anyKubeletFlag(flags *pflag.FlagSet) bool {
	own := pflag.NewFlagSet("", pflag.ContinueOnError)
	new(options).AddTo(own)
	found := false
	flags.Visit(func(f *pflag.Flag) { found = found || own.Lookup(f.Name) != nil })
	return found
}

// kubeadmFiles returns the existing files of a kubeadm node. given has its configuration file, or
// is empty for the default.
func kubeadmFiles(given []string) (configs, environments []string) {
	missing := func(file string) bool {
		_, err := os.Stat(file)
		return errors.Is(err, fs.ErrNotExist)
	}
	configs = given
	if len(configs) == 0 {
		if missing(kubeadmConfig) {
			return nil, nil
		}
		configs = []string{kubeadmConfig}
	}
	kubeadmEnvFile := filepath.Join(filepath.Dir(configs[0]), kubeadmEnvironment)
	if missing(kubeadmEnvFile) && configs[0] != kubeadmConfig {
		return configs, nil
	}
	return configs, slices.DeleteFunc(append([]string{kubeadmEnvFile}, operatorEnvironments...), missing)
}

// applyEnvironments sets the kubelet flags that environment variables contain. The variables are the given
// ones and those that files assign. A flag that the command line has set is left unchanged.
func applyEnvironments(flags *pflag.FlagSet, opts *options, variables []envfile.Variable, files []string) error {
	var errs []error
	for _, file := range files {
		data, errRead := os.ReadFile(file)
		assigned, errParse := envfile.ParseSystemd(file, data)
		errs = append(errs, errRead, errParse)
		for _, v := range assigned { // the last assignment wins
			variables = slices.DeleteFunc(variables, func(old envfile.Variable) bool { return old.Name == v.Name })
			variables = append(variables, v)
		}
	}

	// The variables are applied in the order of kubeadm's command line. Other variables come first.
	order := []string{"KUBELET_KUBEADM_ARGS", "KUBELET_EXTRA_ARGS"}
	slices.SortStableFunc(variables, func(a, b envfile.Variable) int {
		return cmp.Compare(slices.Index(order, a.Name), slices.Index(order, b.Name))
	})
	given := map[string]bool{}
	flags.Visit(func(f *pflag.Flag) { given[f.Name] = true })
	for _, v := range variables {
		args := v.Args()
		looksLikeFlags := len(args) > 0 && strings.HasPrefix(args[0], "-")
		if slices.Contains(order, v.Name) || looksLikeFlags {
			opts.Origin = v.Place
			errs = append(errs, setFlags(flags, given, v.Place, args))
		}
	}
	return errors.Join(errs...)
}

// setFlags sets the flags in args, except those named in given. place says where args come from, for
// errors. Unlike pflag, setFlags continues after an error.
func setFlags(flags *pflag.FlagSet, given map[string]bool, place string, args []string) error {
	var errs []error
	for i := 0; i < len(args); i++ {
		name, value, hasValue := strings.Cut(args[i], "=")
		if level, ok := strings.CutPrefix(name, "-v"); ok { // the only shorthand: -v4, -v=4 or -v 4
			name = "--v"
			value = level + value
			hasValue = hasValue || level != ""
		}
		flag := flags.Lookup(strings.TrimPrefix(name, "--"))
		switch {
		case flag == nil || !strings.HasPrefix(name, "--"):
			errs = append(errs, fmt.Errorf("%s: %q is not a flag of the kubelet: remove it", place, name))
			continue
		case hasValue:
		case flag.NoOptDefVal != "":
			value = flag.NoOptDefVal
		case i+1 < len(args):
			i++
			value = args[i]
		default:
			errs = append(errs, fmt.Errorf("%s: %s needs a value", place, name))
			continue
		}
		if given[flag.Name] {
			continue
		}
		if err := flags.Set(flag.Name, value); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", place, err))
		}
	}
	return errors.Join(errs...)
}

// unique returns lines without repetitions, which arise when several files share the flags.
func unique(lines []string) []string {
	seen := map[string]bool{}
	return slices.DeleteFunc(lines, func(line string) bool {
		repeated := seen[line]
		seen[line] = true
		return repeated
	})
}
