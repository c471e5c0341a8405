package localapi

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apiserver/pkg/authentication/user"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/component-helpers/auth/rbac/reconciliation"
	schedulingapiv1 "k8s.io/kubernetes/pkg/apis/scheduling/v1"
	"k8s.io/kubernetes/pkg/controlplane/controller/defaultservicecidr"
	"k8s.io/kubernetes/plugin/pkg/auth/authorizer/rbac/bootstrappolicy"
)

// bootstrapWorkers is the number of concurrent writes at startup. Each write waits for the disk, and etcd
// syncs its log once for all waiting writes.
const bootstrapWorkers = 16

// kubeletRole grants what this kubelet needs beyond system:node: it watches claims, volumes and
// service accounts rather than polling them, and lists its ResourceSlices at startup.
const kubeletRole = "holdfast.dev:kubelet"

// metricsReaderRole adds reading metrics to the role "view", as metrics-server does in a cluster.
const metricsReaderRole = "system:aggregated-metrics-reader"

// authenticationReaderRole is the Role that an aggregated API server binds to read
// how to authenticate requests.
const authenticationReaderRole = "extension-apiserver-authentication-reader"

// systemNamespaces are created at startup and cannot be deleted.
var systemNamespaces = []string{
	corev1.NamespaceDefault, metav1.NamespaceSystem, metav1.NamespacePublic, corev1.NamespaceNodeLease,
}

// absentComponentRoles are upstream's default cluster roles for components that do not run here.
var absentComponentRoles = []string{
	"system:certificates.k8s.io:certificatesigningrequests:nodeclient",
	"system:certificates.k8s.io:certificatesigningrequests:selfnodeclient",
	"system:certificates.k8s.io:kube-apiserver-client-approver",
	"system:certificates.k8s.io:kube-apiserver-client-kubelet-approver",
	"system:certificates.k8s.io:kubelet-serving-approver",
	"system:certificates.k8s.io:legacy-unknown-approver",
	"system:heapster",
	"system:kube-aggregator",
	"system:kube-controller-manager",
	"system:kube-dns",
	"system:kube-scheduler",
	"system:node-bootstrapper",
	"system:node-proxier",
	"system:volume-scheduler",
}

// addHooks adds the steps that run after the server listens and before it is ready.
func (s *Server) addHooks(server *genericapiserver.GenericAPIServer, core genericapiserver.PostStartHookProvider, a *api) error {
	name, hook, err := core.PostStartHook()
	if err != nil {
		return fmt.Errorf("set up the core group: %w", err)
	}

	_, services, err := net.ParseCIDR(s.cfg.ServiceCIDR)
	if err != nil {
		return fmt.Errorf("service CIDR: %w", err)
	}

	cidr := defaultservicecidr.NewController(*services, s.cfg.secondaryRange(), a.client)
	defaults := newRestorer(s.log, func(ctx context.Context) error { return bootstrap(ctx, a.client) })
	rbac := a.informers.Rbac().V1()
	names := defaultRBACNames()
	for _, informer := range []cache.SharedIndexInformer{rbac.ClusterRoles().Informer(), rbac.ClusterRoleBindings().Informer(), rbac.Roles().Informer()} {
		if err := defaults.watch(informer, names); err != nil {
			return err
		}
	}

	if err := server.AddPostStartHook(name, s.optionalIfStoreIsFull(hook)); err != nil {
		return err
	}

	startCIDR := func(ctx genericapiserver.PostStartHookContext) error {
		cidr.Start(ctx)
		return nil
	}
	if err := server.AddPostStartHook("start-default-service-cidr", startCIDR); err != nil {
		return err
	}

	return server.AddPostStartHook("bootstrap-default-objects", func(ctx genericapiserver.PostStartHookContext) error {
		go defaults.run(ctx)
		go s.deleteRestoredAccounts(ctx, a.client)

		err := bootstrap(ctx, a.client)
		if err != nil && s.Shortage() != nil {
			// The objects are created later. If the server exited, the operator could delete nothing to free space.
			defaults.missing.Notify()
			err = nil
		}
		if err == nil {
			err = waitForRBAC(ctx, a.client, a.informers)
		}

		if ctx.Err() != nil {
			return nil // the server stops; a hook's error would end the process
		}
		return err
	})
}

// optionalIfStoreIsFull wraps a hook that writes to the store. While the store may reject writes, the hook
// runs in the background, and its failure does not end the process.
func (s *Server) optionalIfStoreIsFull(hook genericapiserver.PostStartHookFunc) genericapiserver.PostStartHookFunc {
	return func(ctx genericapiserver.PostStartHookContext) error {
		if s.Shortage() == nil {
			return hook(ctx)
		}
		go func() {
			if err := hook(ctx); err != nil && ctx.Err() == nil {
				s.log.Warn("cannot complete a startup step while the store is full", "err", err)
			}
		}()
		return nil
	}
}

// defaultRBACNames returns the names of the roles and bindings that bootstrap creates.
func defaultRBACNames() sets.Set[string] {
	names := sets.New(authenticationReaderRole)
	for _, role := range clusterRoles() {
		names.Insert(role.Name)
	}
	for _, binding := range clusterRoleBindings() {
		names.Insert(binding.Name)
	}
	return names
}

// bootstrap creates the objects that every cluster has. A user's changes to them are retained,
// except that missing rules of a default role are restored, as upstream.
func bootstrap(ctx context.Context, client kubernetes.Interface) error {
	// Namespaces and roles come first: the other objects refer to them.
	var group errgroup.Group
	group.SetLimit(bootstrapWorkers)
	for _, name := range systemNamespaces {
		group.Go(func() error { return ensureNamespace(ctx, client, name) })
	}

	for _, class := range schedulingapiv1.SystemPriorityClasses() {
		group.Go(func() error {
			_, err := client.SchedulingV1().PriorityClasses().Create(ctx, class, metav1.CreateOptions{})
			return ignoreExists("priority class "+class.Name, err)
		})
	}

	for _, role := range clusterRoles() {
		group.Go(func() error { return ensureRole(client, role) })
	}
	if err := group.Wait(); err != nil {
		return err
	}

	for _, binding := range clusterRoleBindings() {
		group.Go(func() error { return ensureBinding(client, binding) })
	}
	for _, role := range bootstrappolicy.NamespaceRoles()[metav1.NamespaceSystem] {
		if role.Name == authenticationReaderRole {
			group.Go(func() error { return ensureNamespaceRole(client, role) })
		}
	}
	return group.Wait()
}

// waitForRBAC waits until the authorizer's caches have synced and contain the
// cluster roles and bindings that bootstrap wrote. Until then a permitted
// request, such as the kubelet's first, would be forbidden.
func waitForRBAC(ctx context.Context, client kubernetes.Interface, f informers.SharedInformerFactory) error {
	rbac := f.Rbac().V1()
	return wait.PollUntilContextCancel(ctx, readyPollInterval, true, func(ctx context.Context) (bool, error) {
		roles := rbac.ClusterRoles().Informer()
		bindings := rbac.ClusterRoleBindings().Informer()
		for _, informer := range []cache.SharedIndexInformer{roles, bindings, rbac.Roles().Informer(), rbac.RoleBindings().Informer()} {
			if !informer.HasSynced() {
				return false, nil
			}
		}
		// The lists are read in each attempt, because a client may delete an object.
		storedRoles, rolesErr := client.RbacV1().ClusterRoles().List(ctx, metav1.ListOptions{})
		storedBindings, bindingsErr := client.RbacV1().ClusterRoleBindings().List(ctx, metav1.ListOptions{})
		areListed := rolesErr == nil && bindingsErr == nil
		return areListed && allCached(roles.GetStore(), storedRoles) && allCached(bindings.GetStore(), storedBindings), nil
	})
}

// allCached reports whether store contains each object of list in the same version.
func allCached(store cache.Store, list runtime.Object) bool {
	err := meta.EachListItem(list, func(obj runtime.Object) error {
		item, found, err := store.Get(obj)
		if err != nil || !found || item.(metav1.Object).GetResourceVersion() != obj.(metav1.Object).GetResourceVersion() {
			return errors.New("not cached")
		}
		return nil
	})
	return err == nil
}

func ensureNamespace(ctx context.Context, client kubernetes.Interface, name string) error {
	_, err := client.CoreV1().Namespaces().Get(ctx, name, metav1.GetOptions{})
	if !apierrors.IsNotFound(err) {
		return ignoreExists("namespace "+name, err)
	}
	ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}
	_, err = client.CoreV1().Namespaces().Create(ctx, ns, metav1.CreateOptions{})
	return ignoreExists("namespace "+name, err)
}

// ignoreExists wraps the error of a creation, and drops it if the object exists.
func ignoreExists(what string, err error) error {
	if err == nil || apierrors.IsAlreadyExists(err) {
		return nil
	}
	return fmt.Errorf("create %s: %w", what, err)
}

func clusterRoles() []rbacv1.ClusterRole {
	roles := slices.DeleteFunc(bootstrappolicy.ClusterRoles(), func(r rbacv1.ClusterRole) bool {
		return slices.Contains(absentComponentRoles, r.Name)
	})
	read := []string{"get", "list", "watch"}
	return append(roles, rbacv1.ClusterRole{
		ObjectMeta: metav1.ObjectMeta{Name: kubeletRole},
		Rules: []rbacv1.PolicyRule{
			{Verbs: read, APIGroups: []string{""}, Resources: []string{"persistentvolumeclaims", "persistentvolumes", "serviceaccounts"}},
			{Verbs: read, APIGroups: []string{"storage.k8s.io"}, Resources: []string{"storageclasses"}},
			{Verbs: []string{"list"}, APIGroups: []string{"resource.k8s.io"}, Resources: []string{"resourceslices"}},
		},
	}, rbacv1.ClusterRole{
		ObjectMeta: metav1.ObjectMeta{Name: metricsReaderRole, Labels: map[string]string{"rbac.authorization.k8s.io/aggregate-to-view": "true"}},
		Rules:      []rbacv1.PolicyRule{{Verbs: read, APIGroups: []string{"metrics.k8s.io", "metrics.holdfast.dev"}, Resources: []string{rbacv1.ResourceAll}}},
	})
}

func clusterRoleBindings() []rbacv1.ClusterRoleBinding {
	bindings := slices.DeleteFunc(bootstrappolicy.ClusterRoleBindings(), func(b rbacv1.ClusterRoleBinding) bool {
		// Upstream's binding of system:node has no subjects.
		return slices.Contains(absentComponentRoles, b.RoleRef.Name) || b.RoleRef.Name == "system:node"
	})
	nodes := []rbacv1.Subject{{Kind: rbacv1.GroupKind, APIGroup: rbacv1.GroupName, Name: user.NodesGroup}}
	for name, role := range map[string]string{"holdfast.dev:node": "system:node", kubeletRole: kubeletRole} {
		bindings = append(bindings, rbacv1.ClusterRoleBinding{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: role},
			Subjects:   nodes,
		})
	}
	return bindings
}

func ensureRole(client kubernetes.Interface, role rbacv1.ClusterRole) error {
	_, err := (&reconciliation.ReconcileRoleOptions{
		Role:    reconciliation.ClusterRoleRuleOwner{ClusterRole: &role},
		Client:  reconciliation.ClusterRoleModifier{Client: client.RbacV1().ClusterRoles()},
		Confirm: true,
	}).Run()
	if err != nil {
		return fmt.Errorf("reconcile cluster role %s: %w", role.Name, err)
	}
	return nil
}

func ensureNamespaceRole(client kubernetes.Interface, role rbacv1.Role) error {
	_, err := (&reconciliation.ReconcileRoleOptions{
		Role:    reconciliation.RoleRuleOwner{Role: &role},
		Client:  reconciliation.RoleModifier{Client: client.RbacV1(), NamespaceClient: client.CoreV1().Namespaces()},
		Confirm: true,
	}).Run()
	if err != nil {
		return fmt.Errorf("reconcile role %s/%s: %w", role.Namespace, role.Name, err)
	}
	return nil
}

func ensureBinding(client kubernetes.Interface, binding rbacv1.ClusterRoleBinding) error {
	_, err := (&reconciliation.ReconcileRoleBindingOptions{
		RoleBinding: reconciliation.ClusterRoleBindingAdapter{ClusterRoleBinding: &binding},
		Client:      reconciliation.ClusterRoleBindingClientAdapter{Client: client.RbacV1().ClusterRoleBindings()},
		Confirm:     true,
	}).Run()
	if err != nil {
		return fmt.Errorf("reconcile cluster role binding %s: %w", binding.Name, err)
	}
	return nil
}
