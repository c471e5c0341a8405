package accounts

import (
	"context"
	"fmt"
	"slices"
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
)

// rootRole is the cluster role that is root by its name, if it is bound in all namespaces.
const rootRole = "cluster-admin"

// permissions says where service accounts may write. Unlike an access review, it does not depend on the API's cache,
// which may not have a new binding yet.
type permissions struct {
	// writingRoles has the roles that write. A cluster role has no namespace.
	writingRoles sets.Set[types.NamespacedName]
	// proxyRoles has the cluster roles that may get nodes/proxy. A WebSocket begins with a GET, so that permission lets
	// a client run commands in every container. It has an effect only if it is bound in all namespaces.
	proxyRoles sets.Set[string]
	// bindings has the bindings of those roles. A ClusterRoleBinding has no namespace.
	bindings []rbacv1.RoleBinding
}

func (m *Manager) readPermissions(ctx context.Context) (*permissions, error) {
	rbac, all := m.api.RbacV1(), metav1.ListOptions{}
	clusterRoles, err := rbac.ClusterRoles().List(ctx, all)
	if err != nil {
		return nil, fmt.Errorf("list cluster roles: %w", err)
	}
	roles, err := rbac.Roles(metav1.NamespaceAll).List(ctx, all)
	if err != nil {
		return nil, fmt.Errorf("list roles: %w", err)
	}
	clusterBindings, err := rbac.ClusterRoleBindings().List(ctx, all)
	if err != nil {
		return nil, fmt.Errorf("list cluster role bindings: %w", err)
	}
	bindings, err := rbac.RoleBindings(metav1.NamespaceAll).List(ctx, all)
	if err != nil {
		return nil, fmt.Errorf("list role bindings: %w", err)
	}

	// On a new node, these two roles have no rules until a controller has aggregated them.
	p := &permissions{writingRoles: sets.New(types.NamespacedName{Name: "edit"}, types.NamespacedName{Name: "admin"})}
	p.proxyRoles = sets.New[string]()
	for _, role := range clusterRoles.Items {
		if slices.ContainsFunc(role.Rules, reachesKubelet) {
			p.proxyRoles.Insert(role.Name)
		}
		if slices.ContainsFunc(role.Rules, writes) {
			p.writingRoles.Insert(types.NamespacedName{Name: role.Name})
		}
	}
	for _, role := range roles.Items {
		if slices.ContainsFunc(role.Rules, writes) {
			p.writingRoles.Insert(types.NamespacedName{Namespace: role.Namespace, Name: role.Name})
		}
	}

	for _, b := range clusterBindings.Items {
		p.add(rbacv1.RoleBinding{RoleRef: b.RoleRef, Subjects: b.Subjects})
	}
	for _, b := range bindings.Items {
		p.add(b)
	}
	return p, nil
}

// writes reports whether a rule allows more than reading, and more than the reports, leases and reviews that even
// a program that only watches may write.
func writes(rule rbacv1.PolicyRule) bool {
	isWrite := func(verb string) bool { return verb != "get" && verb != "list" && verb != "watch" }
	matters := func(resource string) bool {
		return resource != "events" && resource != "leases" && resource != "ingresses/status" && !strings.HasSuffix(resource, "reviews")
	}
	return slices.ContainsFunc(rule.Verbs, isWrite) && slices.ContainsFunc(rule.Resources, matters)
}

// reachesKubelet reports whether a rule allows getting nodes/proxy.
func reachesKubelet(rule rbacv1.PolicyRule) bool {
	hasAny := func(list []string, values ...string) bool { return sets.New(list...).HasAny(values...) }
	return hasAny(rule.Verbs, "get", "*") && hasAny(rule.APIGroups, "", "*") && hasAny(rule.Resources, "nodes/proxy", "*/proxy", "*")
}

// onlyProxies reports whether a recorded binding is one of a role that does not write.
func (p *permissions) onlyProxies(b rbacv1.RoleBinding) bool {
	return b.Namespace == metav1.NamespaceAll && !p.writingRoles.Has(types.NamespacedName{Name: b.RoleRef.Name})
}

// add records a binding if its role writes, or reaches the kubelet.
func (p *permissions) add(b rbacv1.RoleBinding) {
	role := types.NamespacedName{Name: b.RoleRef.Name}
	if b.RoleRef.Kind == "Role" {
		role.Namespace = b.Namespace
	}
	if p.writingRoles.Has(role) || b.Namespace == metav1.NamespaceAll && p.proxyRoles.Has(role.Name) {
		p.bindings = append(p.bindings, b)
	}
}

// of returns the bindings of a service account. If name is empty, it returns those of every service account in the
// namespace.
func (p *permissions) of(namespace, name string) []rbacv1.RoleBinding {
	var found []rbacv1.RoleBinding
	for _, b := range p.bindings {
		if slices.ContainsFunc(b.Subjects, func(s rbacv1.Subject) bool { return includes(s, b.Namespace, namespace, name) }) {
			found = append(found, b)
		}
	}
	return found
}

// includes is [permissions.of] for one subject of a binding in the namespace boundIn.
func includes(s rbacv1.Subject, boundIn, namespace, name string) bool {
	switch s.Kind {
	case rbacv1.GroupKind:
		return s.Name == "system:authenticated" || slices.Contains(serviceaccount.MakeGroupNames(namespace), s.Name)
	case rbacv1.UserKind:
		s.Namespace, s.Name, _ = serviceaccount.SplitUsername(s.Name) // both are empty for another kind of user
	default:
		if s.Namespace == "" {
			s.Namespace = boundIn
		}
	}
	return s.Namespace == namespace && (name == "" || s.Name == name)
}
