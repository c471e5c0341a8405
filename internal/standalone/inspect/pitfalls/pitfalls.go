// Package pitfalls finds manifests that are valid, but probably do not do what their author expects. Most
// come from converting a Compose file. A rule that could also match a deliberate choice applies only to
// objects with kompose's label.
package pitfalls

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/writers"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/kube/loadbalancer"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/diagnosis"
)

const (
	// komposeLabel is on the workloads, Services and claims that kompose writes.
	komposeLabel = "io.kompose.service"
	// komposeClaimSize is the size that kompose gives a claim by default.
	komposeClaimSize = "100Mi"
)

// Find returns the warnings for a set of valid documents. No warning quotes a variable's value or a
// command, which may contain a password.
func Find(docs []manifest.Document) []health.Problem {
	in := newInput(docs)
	warnings := slices.Concat(sharedNamespace(docs), sharedPorts(docs), writers.Predict(docs))
	for _, d := range docs {
		warnings = append(warnings, decimalModes(d)...)
		warnings = append(warnings, ignoredExclusion(d)...)
		switch obj := d.Object.(type) {
		case *corev1.Service:
			warnings = append(warnings, loopbackAddress(d, obj)...)
			warnings = append(warnings, in.unpublished(d, obj)...)
		case *corev1.PersistentVolumeClaim:
			warnings = append(warnings, defaultSize(d, obj)...)
			warnings = append(warnings, invalidExclusion(d, obj)...)
		case *appsv1.Deployment:
			warnings = append(warnings, readyAtOnce(d, obj)...)
		case *corev1.Secret:
			warnings = append(warnings, nullValues(d)...)
		case *corev1.Pod:
			warnings = append(warnings, barePod(d)...)
		}
	}
	for _, c := range in.containers {
		warnings = append(warnings, shellProbes(c)...)
		warnings = append(warnings, in.missingServices(c)...)
		warnings = append(warnings, in.injectedPorts(c)...)
	}
	return warnings
}

func warn(d manifest.Document, field, message string, hint shellword.Remedy) []health.Problem {
	return []health.Problem{d.Warning(health.ManifestSuspicious, field, message, hint)}
}

func fromKompose(d manifest.Document) bool { return d.Meta().GetLabels()[komposeLabel] != "" }

// sharedNamespace warns once of converted objects in the default namespace. Compose gives each project
// its own network, so projects reuse names freely.
func sharedNamespace(docs []manifest.Document) []health.Problem {
	for _, d := range docs {
		if fromKompose(d) && d.Key.Namespace == corev1.NamespaceDefault {
			return warn(d, "metadata.namespace",
				`Compose projects in one namespace share their names, so a second project's "db" would be the first project's database`,
				`before its first start, give each project a namespace, as "kompose convert --namespace NAME" does`)
		}
	}
	return nil
}

// sharedPorts warns of a LoadBalancer that asks for the same port of the host as an earlier one. In a cloud, each
// would have its own address.
func sharedPorts(docs []manifest.Document) []health.Problem {
	type hostPort struct {
		address  string
		protocol corev1.Protocol
		port     int32
	}
	var warnings []health.Problem
	first := map[hostPort]manifest.Key{}
	for _, d := range docs {
		service, ok := d.Object.(*corev1.Service)
		if !ok || service.Spec.Type != corev1.ServiceTypeLoadBalancer || service.Spec.LoadBalancerClass != nil {
			continue
		}
		for i, p := range service.Spec.Ports {
			port := hostPort{loadbalancer.RequestedAddresses(service), p.Protocol, p.Port}
			if other, taken := first[port]; taken && other != d.Key {
				warnings = append(warnings, warn(d, fmt.Sprintf("spec.ports[%d].port", i),
					fmt.Sprintf("%s also publishes port %d on the host, and only one Service can get it", other, p.Port),
					hostport.ShareRemedy)...)
				continue
			}
			first[port] = d.Key
		}
	}
	return warnings
}

func loopbackAddress(d manifest.Document, service *corev1.Service) []health.Problem {
	addr, err := netip.ParseAddr(service.Spec.LoadBalancerIP)
	if err != nil || !addr.IsLoopback() {
		return nil
	}
	return warn(d, "spec.loadBalancerIP", "a LoadBalancer cannot be restricted to a loopback address",
		`change the type to ClusterIP, and give the container's port a hostPort and "hostIP: 127.0.0.1"`)
}

// unpublished warns of a converted Service that has no visible client. kompose writes the same Service
// for Compose's "ports" as for "expose".
func (in input) unpublished(d manifest.Document, service *corev1.Service) []health.Problem {
	if !fromKompose(d) || statesType(d) || service.Spec.ClusterIP == corev1.ClusterIPNone || in.hasClient(service) {
		return nil
	}
	return warn(d, "spec.ports", "these ports are not published on the host",
		`write "type: LoadBalancer" to publish them on all addresses, or "type: ClusterIP" if they are internal; for 127.0.0.1 only, give the container's port a hostPort and a hostIP`)
}

func defaultSize(d manifest.Document, claim *corev1.PersistentVolumeClaim) []health.Problem {
	if !fromKompose(d) || claim.Spec.Resources.Requests.Storage().String() != komposeClaimSize {
		return nil
	}
	return warn(d, "spec.resources.requests.storage",
		komposeClaimSize+" is kompose's default, and a hard limit on a filesystem with quotas", "request the size that the data may reach")
}

func invalidExclusion(d manifest.Document, claim *corev1.PersistentVolumeClaim) []health.Problem {
	if _, err := coverage.ParseExcludePaths(claim.Annotations[wellknown.BackupExcludePaths]); err != nil {
		return warn(d, "metadata.annotations", err.Error(), "until you correct it, scheduled backups omit the whole claim")
	}
	return nil
}

// ignoredExclusion warns of a claim's annotation on a pod. A node finds the same in the API, which has the pods of charts too.
func ignoredExclusion(d manifest.Document) []health.Problem {
	pod, prefix := d.Pod()
	if pod == nil {
		return nil
	}
	if p, found := diagnosis.IgnoredExclusion(pod.Annotations, prefix); found {
		return []health.Problem{d.Warning(p.Code, p.Field, p.Message, p.Hint)}
	}
	return nil
}

// readyAtOnce warns of a converted server whose rolling update takes any container that starts for a
// working one. kompose turns a health check into a liveness probe only.
func readyAtOnce(d manifest.Document, deployment *appsv1.Deployment) []health.Problem {
	spec := deployment.Spec
	if !fromKompose(d) || spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType || poddata.DefaultsToRecreate(d.Written) || spec.MinReadySeconds > 0 {
		return nil
	}
	for i, c := range spec.Template.Spec.Containers {
		if len(c.Ports) > 0 && c.Ports[0].Protocol == corev1.ProtocolTCP && c.ReadinessProbe == nil && c.StartupProbe == nil {
			return warn(d, fmt.Sprintf("spec.template.spec.containers[%d]", i),
				"an update removes the old pod a few seconds after the new container has started, even if that does not serve yet",
				shellword.Remedyf(`add "readinessProbe: {tcpSocket: {port: %d}}", or one with httpGet`, c.Ports[0].ContainerPort))
		}
	}
	return nil
}

// barePod warns of what kompose writes for a service with the restart policy "no" or "on-failure".
func barePod(d manifest.Document) []health.Problem {
	if !fromKompose(d) {
		return nil
	}
	return warn(d, "kind", "a Pod is a static pod, which is neither checked nor rolled back with its application",
		"make it a Job if it runs once, or else a Deployment")
}

// decimalModes warns of the mode of an emptyDir that lacks its leading zero. Unlike other modes it may have the sticky
// bit, so the API accepts 777, which means 01411.
func decimalModes(d manifest.Document) []health.Problem {
	pod, prefix := d.Pod()
	if pod == nil {
		return nil
	}
	var warnings []health.Problem
	for i, v := range pod.Spec.Volumes {
		if v.EmptyDir == nil || v.EmptyDir.Mode == nil {
			continue
		}
		mode := *v.EmptyDir.Mode
		if meant, err := strconv.ParseUint(fmt.Sprint(mode), 8, 9); err == nil && meant >= 0o600 {
			warnings = append(warnings, warn(d, fmt.Sprintf("%sspec.volumes[%d].emptyDir.mode", prefix, i),
				fmt.Sprintf("%d is read as a decimal number, which is the mode %#[1]o", mode), shellword.Remedyf("write %#o in YAML, or %[1]d", meant))...)
		}
	}
	return warnings
}

func shellProbes(c container) []health.Problem {
	var warnings []health.Problem
	check := func(name string, probe *corev1.Probe) {
		if probe == nil || probe.Exec == nil || len(probe.Exec.Command) == 0 {
			return
		}
		field := c.field + "." + name + ".exec.command"
		switch command := probe.Exec.Command; {
		case command[0] == "CMD", command[0] == "CMD-SHELL":
			warnings = append(warnings, warn(c.doc, field,
				command[0]+" is a keyword of Compose, and would be run as a program", `write [PROGRAM, ARGUMENT] or [sh, -c, "COMMAND"]`)...)
		case len(command) == 1 && len(strings.Fields(command[0])) > 1:
			warnings = append(warnings, warn(c.doc, field,
				"a probe has no shell, so this whole line is the name of a program", `write [sh, -c, "COMMAND"]`)...)
		}
	}
	check("startupProbe", c.StartupProbe)
	check("readinessProbe", c.ReadinessProbe)
	check("livenessProbe", c.LivenessProbe)
	return warnings
}

// missingServices warns if a container uses the name of another workload as a host name. Any other
// unknown name may be that of a Service outside the input.
func (in input) missingServices(c container) []health.Problem {
	var warnings []health.Problem
	for _, host := range c.hosts {
		name := c.inNamespace(host)
		if host == c.doc.Key.Name || !in.workloads.Has(name) || in.services[name] != nil {
			continue
		}
		warnings = append(warnings, warn(c.doc, c.field,
			fmt.Sprintf("its environment names the host %q, but the input has only a workload of that name, which does not resolve", host),
			shellword.Remedyf("add a Service named %q", host))...)
	}
	return warnings
}

// injectedPorts warns if a converted container sets DB_HOST and leaves DB_PORT to the image's default,
// which the kubelet overrides if there is a Service named db.
func (in input) injectedPorts(c container) []health.Problem {
	if links := c.pod.Spec.EnableServiceLinks; !fromKompose(c.doc) || c.partialEnv || links != nil && !*links {
		return nil
	}

	var warnings []health.Problem
	for _, host := range c.hosts {
		service := in.services[c.inNamespace(host)]
		if service == nil || service.Spec.ClusterIP == corev1.ClusterIPNone || service.Spec.Type == corev1.ServiceTypeExternalName {
			continue
		}
		prefix := strings.ToUpper(strings.ReplaceAll(host, "-", "_"))
		if _, ok := c.env[prefix+"_PORT"]; ok || !slices.Contains([]string{c.env[prefix+"_HOST"], c.env[prefix+"_HOSTNAME"]}, host) {
			continue
		}
		warnings = append(warnings, warn(c.doc, c.field,
			fmt.Sprintf("the Service %q sets %s_PORT to tcp://ADDRESS:PORT, where the application may expect a number", host, prefix),
			`write "enableServiceLinks: false" in the pod's spec`)...)
	}
	return warnings
}
