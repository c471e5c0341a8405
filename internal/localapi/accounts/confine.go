package accounts

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/pod-security-admission/api"

	"github.com/holdfast-dev/holdfast/internal/kube/podsecurity"
	"github.com/holdfast-dev/holdfast/internal/kube/portlist"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// A RootError says why an account could become root on the host.
type RootError struct{ Reason string }

func (e *RootError) Error() string { return "the account would be root on this host: " + e.Reason }

func rootErrorf(format string, args ...any) error { return &RootError{fmt.Sprintf(format, args...)} }

const mayProxy = "may get nodes/proxy, and so run commands in every container (for monitoring, nodes/metrics and nodes/stats are enough)"

// confineAccount confines an account that is about to get its role.
func (m *Manager) confineAccount(ctx context.Context, a Account) error {
	if a.AllowRoot {
		return nil
	}
	p, err := m.readPermissions(ctx)
	if err != nil {
		return err
	}
	p.add(rbacv1.RoleBinding{
		ObjectMeta: metav1.ObjectMeta{Namespace: a.Namespace},
		RoleRef:    rbacv1.RoleRef{Kind: "ClusterRole", Name: a.Role},
		Subjects:   []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: Namespace, Name: a.Name}},
	})
	return m.confine(ctx, p, Namespace, a.Name)
}

// Confine makes each namespace in which a service account writes enforce Pod Security. It returns a [RootError] if
// the account could still become root.
func (m *Manager) Confine(ctx context.Context, namespace, name string) error {
	p, err := m.readPermissions(ctx)
	if err != nil {
		return err
	}
	return m.confine(ctx, p, namespace, name)
}

// WritableNamespaces returns the namespaces in which a service account has a role of its own that writes.
func (m *Manager) WritableNamespaces(ctx context.Context, namespace, name string) ([]string, error) {
	p, err := m.readPermissions(ctx)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, b := range p.of(namespace, name) {
		if b.Namespace != metav1.NamespaceAll && !slices.Contains(names, b.Namespace) {
			names = append(names, b.Namespace)
		}
	}
	return names, nil
}

func (m *Manager) confine(ctx context.Context, p *permissions, namespace, name string) error {
	bindings := p.of(namespace, name)
	isRoot := func(b rbacv1.RoleBinding) bool {
		return b.Namespace == metav1.NamespaceAll && b.RoleRef.Name == rootRole
	}
	if slices.ContainsFunc(bindings, isRoot) {
		return nil // the owner has asked for that
	}

	// All namespaces are checked before one is labelled, so that a rejected account changes nothing.
	unlabelled := map[string]*corev1.Namespace{}
	for _, b := range bindings {
		if p.onlyProxies(b) {
			return rootErrorf("the role %s %s", b.RoleRef.Name, mayProxy)
		}
		if b.Namespace == metav1.NamespaceAll {
			return rootErrorf("the role %s writes in all namespaces", b.RoleRef.Name)
		}
		ns, err := m.namespace(ctx, b.Namespace)
		if err != nil {
			return err
		}
		if err := m.checkNamespace(ctx, p, ns); err != nil {
			return err
		}
		if !podsecurity.IsLimited(ns) {
			unlabelled[ns.Name] = ns
		}
	}

	level := api.LevelBaseline
	if m.defaultLevel == string(api.LevelRestricted) {
		level = api.LevelRestricted // a label must not lower the level
	}
	for _, ns := range unlabelled {
		metav1.SetMetaDataLabel(&ns.ObjectMeta, api.EnforceLevelLabel, string(level))
		_, err := m.api.CoreV1().Namespaces().Update(ctx, ns, metav1.UpdateOptions{})
		if apierrors.IsConflict(err) {
			return fmt.Errorf("label namespace %s: %w", ns.Name, err)
		}
		if err != nil { // from a webhook, for example, or from a full store
			return rootErrorf("cannot label namespace %s: %v", ns.Name, err)
		}
	}
	return nil
}

func (m *Manager) namespace(ctx context.Context, name string) (*corev1.Namespace, error) {
	ns, err := m.api.CoreV1().Namespaces().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return nil, fmt.Errorf("read namespace %s: %w", name, err)
	}
	return ns, nil
}

// checkNamespace returns a [RootError] if a label cannot keep the writers of a namespace away from the host.
func (m *Manager) checkNamespace(ctx context.Context, p *permissions, ns *corev1.Namespace) error {
	if ns.Name == metav1.NamespaceSystem || ns.Name == Namespace {
		return rootErrorf("namespace %s belongs to the node", ns.Name)
	}
	if ns.Labels[api.EnforceLevelLabel] == string(api.LevelPrivileged) {
		return rootErrorf("namespace %s has the label %s=%s", ns.Name, api.EnforceLevelLabel, api.LevelPrivileged)
	}

	// Whoever writes in a namespace can act as each of its service accounts.
	for _, b := range p.of(ns.Name, "") {
		if b.Namespace == ns.Name {
			continue
		}
		if p.onlyProxies(b) {
			return rootErrorf("a service account of namespace %s has the role %s, which %s", ns.Name, b.RoleRef.Name, mayProxy)
		}
		if b.Namespace != metav1.NamespaceAll {
			other, err := m.namespace(ctx, b.Namespace)
			if err != nil {
				return err
			}
			if podsecurity.IsLimited(other) {
				continue
			}
		}
		return rootErrorf("a service account of namespace %s has the role %s %s", ns.Name, b.RoleRef.Name, describeScope(b.Namespace))
	}
	return m.checkWorkloads(ctx, ns)
}

// checkWorkloads returns a [RootError] for the first workload that violates the level "baseline". A pod counts even
// if the namespace enforces that level, because the account could run commands in it.
func (m *Manager) checkWorkloads(ctx context.Context, ns *corev1.Namespace) error {
	core, apps, batch, all := m.api.CoreV1(), m.api.AppsV1(), m.api.BatchV1(), metav1.ListOptions{}
	type source struct {
		kind string
		list func() (runtime.Object, error)
	}
	var sources []source
	admitsAll := !podsecurity.IsLimited(ns) && cmp.Or(api.Level(m.defaultLevel), api.LevelPrivileged) == api.LevelPrivileged
	if admitsAll {
		sources = []source{
			{"Deployment", func() (runtime.Object, error) { return apps.Deployments(ns.Name).List(ctx, all) }},
			{"StatefulSet", func() (runtime.Object, error) { return apps.StatefulSets(ns.Name).List(ctx, all) }},
			{"DaemonSet", func() (runtime.Object, error) { return apps.DaemonSets(ns.Name).List(ctx, all) }},
			{"CronJob", func() (runtime.Object, error) { return batch.CronJobs(ns.Name).List(ctx, all) }},
			{"Job", func() (runtime.Object, error) { return batch.Jobs(ns.Name).List(ctx, all) }},
		}
	}
	sources = append(sources, source{"Pod", func() (runtime.Object, error) { return core.Pods(ns.Name).List(ctx, all) }})

	baseline, err := podsecurity.New(string(api.LevelBaseline), nil)
	if err != nil {
		return err
	}
	for _, s := range sources {
		list, err := s.list()
		if err != nil {
			return fmt.Errorf("list the %ss of namespace %s: %w", s.kind, ns.Name, err)
		}
		err = meta.EachListItem(list, func(obj runtime.Object) error {
			template := activeTemplate(obj)
			if template == nil || baseline.Admits(ns.Name, template) {
				return nil
			}
			return rootErrorf("%s %s/%s %s", s.kind, ns.Name, obj.(metav1.Object).GetName(), baseline.Violation(ns.Name, template))
		})
		if err != nil {
			return err
		}
	}
	if admitsAll && m.privileged != nil {
		return m.checkApplications(ctx, ns.Name)
	}
	return nil
}

// checkApplications returns a [RootError] if a label would keep an application in a namespace from starting again.
func (m *Manager) checkApplications(ctx context.Context, namespace string) error {
	workloads, err := m.privileged(ctx)
	if err != nil {
		return fmt.Errorf("list the workloads of the applications: %w", err)
	}
	for _, w := range workloads {
		if w.Namespace == namespace {
			return rootErrorf("%s %s/%s violates PodSecurity %q when its application runs", w.Kind, namespace, w.Name, api.LevelBaseline)
		}
	}
	return nil
}

// activeTemplate returns the pod that an object runs, or nil if the object has finished.
func activeTemplate(obj runtime.Object) *corev1.PodTemplateSpec {
	switch obj := obj.(type) {
	case *corev1.Pod:
		if obj.Status.Phase == corev1.PodSucceeded || obj.Status.Phase == corev1.PodFailed {
			return nil
		}
		return &corev1.PodTemplateSpec{ObjectMeta: obj.ObjectMeta, Spec: obj.Spec}
	case *batchv1.Job:
		isFinal := func(c batchv1.JobCondition) bool { return c.Type == batchv1.JobComplete || c.Type == batchv1.JobFailed }
		if slices.ContainsFunc(obj.Status.Conditions, isFinal) {
			return nil
		}
	}
	template, _ := workload.Template(obj)
	return template
}

// AllowPorts adds ports to those that limited users may publish in a namespace.
func (m *Manager) AllowPorts(ctx context.Context, namespace string, ports portlist.List) error {
	ns, err := m.namespace(ctx, namespace)
	if err != nil {
		return err
	}
	listed := portlist.Of(ns)
	desired := listed.With(ports...)
	if slices.Equal(desired, listed) {
		return nil
	}

	appliesList := func(f metav1.ManagedFieldsEntry) bool {
		return f.Operation == metav1.ManagedFieldsOperationApply && f.FieldsV1 != nil && strings.Contains(f.FieldsV1.GetRawString(), portlist.Annotation)
	}
	if slices.ContainsFunc(ns.ManagedFields, appliesList) {
		return fmt.Errorf("the manifest of namespace %s lists its ports: set the annotation %s to %q there", namespace, portlist.Annotation, desired)
	}
	metav1.SetMetaDataAnnotation(&ns.ObjectMeta, portlist.Annotation, desired.String())
	if _, err := m.api.CoreV1().Namespaces().Update(ctx, ns, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("list the ports of namespace %s: %w", namespace, err)
	}
	return nil
}
