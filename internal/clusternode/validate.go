package clusternode

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	kubeletconfig "k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/clusternode/certmanager"
	"github.com/holdfast-dev/holdfast/internal/clusternode/preflight"
	"github.com/holdfast-dev/holdfast/internal/kube/certfile"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/hoststats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/node/nodestatus"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/allocatable"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/cpumanager"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/podcgroup"
)

// Validate returns the problems of c that depend on neither the host nor its files.
func (c *Config) Validate() error {
	_, _, errIPs := nodeIPs(c.NodeIP)
	errs := []error{errIPs, nodestatus.CheckLabels(c.Labels)}
	if c.Bootstrap != "" && c.Kubeconfig == "" {
		errs = append(errs, errors.New("--bootstrap-kubeconfig needs --kubeconfig, the file that it writes"))
	}
	if (c.ProviderConfig == "") != (c.ProviderBinDir == "") {
		// With only one of the two settings, providers returns its error without reading a file.
		_, err := providers(*c)
		errs = append(errs, err)
	}
	if !slices.Contains([]string{"", AllFiles, FilesByExtension}, c.StaticPodFiles) {
		errs = append(errs, fmt.Errorf("--static-pod-files %q is unknown: use %s or %s", c.StaticPodFiles, AllFiles, FilesByExtension))
	}
	if !slices.Contains([]string{"", Writable, ReadOnly}, c.ReadOnlyMany) {
		errs = append(errs, fmt.Errorf("--read-only-many %q is unknown: use %s or %s", c.ReadOnlyMany, Writable, ReadOnly))
	}
	if c.Kubelet.StaticPodURL != "" {
		errs = append(errs, urlSource(c.Kubelet).Check("staticPodURL"))
	}
	return errors.Join(errs...)
}

// checkMode checks the settings of a node that has no API server. It rejects a node that has no
// static pod directory or URL either. Such a node would only remove the pods that it finds, so a
// flag was probably forgotten.
func (n *Node) checkMode() error {
	k := n.cfg.Kubelet
	if n.cfg.Kubeconfig != "" {
		return nil
	}
	if k.StaticPodPath == "" && k.StaticPodURL == "" {
		return errors.New("--kubeconfig is missing: give the kubeconfig of the cluster's API, or set staticPodPath or staticPodURL to run only static pods")
	}

	n.log.Info("running without an API server; only static pods run")
	if *k.EnableServer && k.Authorization.Mode == kubeletconfig.KubeletAuthorizationModeWebhook {
		n.log.Warn("the kubelet API rejects every request, because authorization.mode Webhook needs --kubeconfig; set AlwaysAllow and a clientCAFile")
	}
	if k.ServerTLSBootstrap {
		n.log.Warn("serverTLSBootstrap has no effect without --kubeconfig")
	}
	if n.cfg.Checkpoint != nil {
		n.log.Warn("--pod-checkpoint has no effect without --kubeconfig")
	}
	return nil
}

// CheckFiles reads the files that c names, and changes nothing. It returns an error for those that
// are invalid, and a warning for each that is missing or not readable, since the node may be another
// host or be set up later. If isOwn says that c is this host's, a missing file that prevents the start is an error too.
func (c *Config) CheckFiles(isOwn bool) (warnings []string, err error) {
	var errs []error
	record := func(setting string, err error) {
		for _, err := range flatten(err) {
			if errors.Is(err, fs.ErrPermission) || isUnavailable(err) && !isOwn {
				warnings = append(warnings, fmt.Sprintf("%s: not usable on this host: %v", setting, err))
			} else {
				errs = append(errs, fmt.Errorf("%s: %w", setting, err))
			}
		}
	}
	k := c.Kubelet
	if c.Kubeconfig != "" {
		flag := "--kubeconfig"
		_, _, err := certmanager.LoadKubeconfig(c.Kubeconfig)
		isMissing := isUnavailable(err) && !errors.Is(err, fs.ErrPermission)
		if isMissing && c.Bootstrap != "" {
			flag = "--bootstrap-kubeconfig"
			_, _, err = certmanager.LoadKubeconfig(c.Bootstrap)
		}
		record(flag, err)
	}

	if k.TLSCertFile != "" && k.TLSPrivateKeyFile != "" {
		record("tlsCertFile", certfile.NewPair(k.TLSCertFile, k.TLSPrivateKeyFile, func(error) {}).Err())
	}
	if c.ProviderConfig != "" && c.ProviderBinDir != "" {
		_, err := providers(*c)
		// The error of providers begins with the flag, which record would repeat.
		record("--image-credential-provider-config", errors.Unwrap(err))
	}

	// The node starts even if the following files are invalid, so they cause only warnings.
	if ca := k.Authentication.X509.ClientCAFile; ca != "" {
		if err := certfile.NewPool(ca, nil, func(error) {}).Err(); err != nil {
			warnings = append(warnings, fmt.Sprintf("authentication.x509.clientCAFile: not usable on this host: %v", err))
		}
	}
	if _, err := os.Stat(*k.ResolverConfig); *k.ResolverConfig != "" && err != nil {
		warnings = append(warnings, fmt.Sprintf("resolvConf: not usable on this host: %v", err))
	}
	return warnings, errors.Join(errs...)
}

// isUnavailable reports whether err means that a file is missing or may not be read.
func isUnavailable(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) ||
		errors.Is(err, certmanager.ErrNoKubeconfig) || errors.Is(err, certmanager.ErrNoCertificate)
}

// CheckHost returns why a node would not start on this host, such as active swap. It changes
// nothing.
func (c *Config) CheckHost() []string {
	host, err := preflight.Read()
	if err == nil {
		err = host.Check(c.Kubelet)
	}
	reservation, errReservation := podcgroup.ReservationOf(c.Kubelet)
	evictions, errEvictions := kubelet.EvictionPolicy(c.Kubelet)
	_, errRoot := os.Stat(c.Root)
	// Invalid amounts are not reported here, because loading the configuration has reported them.
	if errReservation == nil && errEvictions == nil && errRoot == nil {
		_, errCapacity := allocatable.Bounds(hoststats.New(c.Root), &reservation, evictions.Reservation)
		err = errors.Join(err, errCapacity)
	}

	if cpus, errCPUs := cpumanager.PolicyOf(c.Kubelet); errCPUs == nil {
		err = errors.Join(err, cpus.CheckHost(os.DirFS("/sys")))
	}
	var reasons []string
	for _, err := range flatten(err) {
		reasons = append(reasons, "the kubelet would not start on this host: "+err.Error())
	}
	return reasons
}

// flatten returns the errors that err joins, at any depth.
func flatten(err error) []error {
	joined, ok := err.(interface{ Unwrap() []error }) // a wrapped join stays one error
	switch {
	case err == nil:
		return nil
	case !ok:
		return []error{err}
	}
	var all []error
	for _, err := range joined.Unwrap() {
		all = append(all, flatten(err)...)
	}
	return all
}
