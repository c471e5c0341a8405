// Package accounts manages limited accounts of the embedded API, for users and automation on other
// hosts.
//
// An account is a service account in a dedicated namespace with one binding to a cluster role; both
// have the label holdfast.dev/account. Its credentials are expiring tokens, which deleting the
// account invalidates. (A client certificate could not be revoked.)
//
// An account that writes must not become root on the host, unless the owner has allowed that. So it writes only in
// namespaces that enforce the Pod Security level "baseline" or more (confine.go). A [Guard] keeps that true.
package accounts

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

const (
	// Namespace contains the service accounts.
	Namespace = wellknown.AccountsNamespace

	// accountLabel is on the service account and on its binding. Its value is the name of the account.
	accountLabel = "holdfast.dev/account"
	// expiresKey is the annotation with the latest token expiry, in RFC 3339.
	expiresKey = "holdfast.dev/expires"
	// allowRootKey is the annotation of a service account that is "true" if [Account.AllowRoot] is set.
	allowRootKey = "holdfast.dev/allow-root"
	// bindingPrefix precedes the account's name in the name of its binding.
	bindingPrefix = wellknown.AccountBindingPrefix
)

// MinExpires is the shortest token lifetime that the API accepts.
const MinExpires = 10 * time.Minute

// ErrNone is returned by Revoke when there is no such account.
var ErrNone = errors.New("no such account")

// An Account is one account and its permissions.
type Account struct {
	Name string `json:"name"`
	// Role is the name of a cluster role.
	Role string `json:"role"`
	// Namespace is where the role applies. It is empty for all namespaces.
	Namespace string `json:"namespace,omitempty"`
	// AllowRoot is set if the owner accepts that the account can become root on the host.
	AllowRoot bool      `json:"allowRoot,omitempty"`
	Created   time.Time `json:"created,omitzero"`
	// Expires is when the account's longest-lived token expires.
	Expires time.Time `json:"expires,omitzero"`
}

// IsAccount reports whether Grant has created a service account.
func IsAccount(sa *corev1.ServiceAccount) bool {
	return sa.Namespace == Namespace && sa.Labels[accountLabel] != ""
}

func allowsRoot(account *corev1.ServiceAccount) bool {
	return account.Annotations[allowRootKey] == "true"
}

// A Token is a credential.
type Token struct {
	Secret  string
	Expires time.Time
}

// A Manager creates, lists and revokes accounts. It is safe for concurrent use.
type Manager struct {
	api kubernetes.Interface
	// defaultLevel is the node's Pod Security level for namespaces without a label, or "".
	defaultLevel string
	privileged   PrivilegedWorkloads
}

// PrivilegedWorkloads returns the workloads of the owner's applications that the level "baseline" would reject. The API
// does not have those of a stopped application.
type PrivilegedWorkloads func(context.Context) ([]health.Object, error)

// New returns a Manager. client must have an administrator's permissions. defaultLevel is the node's setting
// security.podSecurity, or "". privileged may be nil.
func New(client kubernetes.Interface, defaultLevel string, privileged PrivilegedWorkloads) *Manager {
	return &Manager{client, defaultLevel, privileged}
}

// A Grant is a new token of an account, and says what was created for it.
type Grant struct {
	Token
	IsNewAccount, IsNewNamespace bool
}

// Grant returns a new token for an account, creating the account and its namespace if needed. It rejects a change of
// permissions, which would also apply to earlier tokens. It returns a [RootError] if it cannot confine the account.
func (m *Manager) Grant(ctx context.Context, a Account, lifetime time.Duration) (g Grant, err error) {
	if problems := validation.IsDNS1123Label(a.Name); len(problems) > 0 {
		return Grant{}, fmt.Errorf("account %q: %s", a.Name, strings.Join(problems, "; "))
	}
	if err := checkLifetime(lifetime); err != nil {
		return Grant{}, err
	}
	if err := m.check(ctx, a); err != nil {
		return Grant{}, err
	}
	if a.Namespace != "" {
		if g.IsNewNamespace, err = m.createNamespace(ctx, a.Namespace); err != nil {
			return Grant{}, err
		}
	}
	if err := m.confineAccount(ctx, a); err != nil {
		return Grant{}, err
	}

	if _, err := m.createNamespace(ctx, Namespace); err != nil {
		return Grant{}, err
	}
	meta := metav1.ObjectMeta{Name: a.Name, Labels: map[string]string{accountLabel: a.Name}}
	_, err = m.api.CoreV1().ServiceAccounts(Namespace).Create(ctx, &corev1.ServiceAccount{ObjectMeta: meta}, metav1.CreateOptions{})
	if err != nil && !apierrors.IsAlreadyExists(err) {
		return Grant{}, fmt.Errorf("create account %q: %w", a.Name, err)
	}
	g.IsNewAccount = err == nil
	if a.AllowRoot { // before the binding exists, at which the Guard would label the namespace
		patch := fmt.Appendf(nil, `{"metadata": {"annotations": {%q: "true"}}}`, allowRootKey)
		if _, err := m.api.CoreV1().ServiceAccounts(Namespace).Patch(ctx, a.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
			return Grant{}, fmt.Errorf("annotate account %q: %w", a.Name, err)
		}
	}
	if err := m.bind(ctx, a); err != nil {
		return Grant{}, err
	}

	g.Token, err = m.Token(ctx, Namespace, a.Name, lifetime)
	if err != nil {
		return Grant{}, err
	}
	return g, m.recordExpiry(ctx, a.Name, g.Expires)
}

// createNamespace creates a namespace, unless it exists.
func (m *Manager) createNamespace(ctx context.Context, name string) (isNew bool, err error) {
	_, err = m.api.CoreV1().Namespaces().Create(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{})
	if err != nil && !apierrors.IsAlreadyExists(err) {
		return false, fmt.Errorf("create namespace %s: %w", name, err)
	}
	return err == nil, nil
}

// check rejects an account that cannot be granted, before anything is created.
func (m *Manager) check(ctx context.Context, a Account) error {
	_, err := m.api.RbacV1().ClusterRoles().Get(ctx, a.Role, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return fmt.Errorf("role %q: no such cluster role (the usual ones are view, edit, admin and cluster-admin)", a.Role)
	}
	if err != nil {
		return fmt.Errorf("role %q: %w", a.Role, err)
	}
	all, err := m.List(ctx)
	if err != nil {
		return err
	}
	for _, old := range all {
		isBound := old.Name == a.Name && old.Role != ""
		hasOtherPermissions := old.Role != a.Role || old.Namespace != a.Namespace
		if isBound && hasOtherPermissions {
			return fmt.Errorf("account %q has role %s %s: revoke it first, or choose another name", a.Name, old.Role, describeScope(old.Namespace))
		}
	}
	return nil
}

func describeScope(namespace string) string {
	if namespace == "" {
		return "in all namespaces"
	}
	return "in namespace " + namespace
}

// bind gives an account its role, with a RoleBinding or, for all namespaces, a ClusterRoleBinding.
func (m *Manager) bind(ctx context.Context, a Account) (err error) {
	meta := metav1.ObjectMeta{Name: bindingPrefix + a.Name, Labels: map[string]string{accountLabel: a.Name}}
	role := rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: a.Role}
	subjects := []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: Namespace, Name: a.Name}}
	if a.Namespace == "" {
		_, err = m.api.RbacV1().ClusterRoleBindings().Create(ctx,
			&rbacv1.ClusterRoleBinding{ObjectMeta: meta, RoleRef: role, Subjects: subjects}, metav1.CreateOptions{})
	} else {
		_, err = m.api.RbacV1().RoleBindings(a.Namespace).Create(ctx,
			&rbacv1.RoleBinding{ObjectMeta: meta, RoleRef: role, Subjects: subjects}, metav1.CreateOptions{})
	}
	if err != nil && !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("bind account %q to the role %s: %w", a.Name, a.Role, err)
	}
	return nil
}

// Token returns a token for an existing service account.
func (m *Manager) Token(ctx context.Context, namespace, account string, lifetime time.Duration) (Token, error) {
	if err := checkLifetime(lifetime); err != nil {
		return Token{}, err
	}
	request := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{ExpirationSeconds: new(int64(lifetime / time.Second))}}
	got, err := m.api.CoreV1().ServiceAccounts(namespace).CreateToken(ctx, account, request, metav1.CreateOptions{})
	if apierrors.IsNotFound(err) {
		return Token{}, fmt.Errorf("service account %s/%s: not found", namespace, account)
	}
	if err != nil {
		return Token{}, fmt.Errorf("create a token for %s/%s: %w", namespace, account, err)
	}
	return Token{got.Status.Token, got.Status.ExpirationTimestamp.Time}, nil
}

func checkLifetime(lifetime time.Duration) error {
	if lifetime < MinExpires {
		return fmt.Errorf("token lifetime %v is too short: at least %v", lifetime, MinExpires)
	}
	return nil
}

// recordExpiry persists the latest token expiry of an account.
func (m *Manager) recordExpiry(ctx context.Context, name string, expires time.Time) error {
	api := m.api.CoreV1().ServiceAccounts(Namespace)
	account, err := api.Get(ctx, name, metav1.GetOptions{})
	if err == nil {
		if old, _ := time.Parse(time.RFC3339, account.Annotations[expiresKey]); old.After(expires) {
			return nil
		}
		metav1.SetMetaDataAnnotation(&account.ObjectMeta, expiresKey, expires.UTC().Format(time.RFC3339))
		_, err = api.Update(ctx, account, metav1.UpdateOptions{})
	}
	if err != nil {
		return fmt.Errorf("record the token expiry of %q: %w", name, err)
	}
	return nil
}

// List returns all accounts, sorted by name. Role is empty if the binding was deleted. An account is
// also listed if only its binding is left, because that binding would apply to a new account of the name.
func (m *Manager) List(ctx context.Context) ([]Account, error) {
	opts := metav1.ListOptions{LabelSelector: accountLabel}
	serviceAccounts, err := m.api.CoreV1().ServiceAccounts(Namespace).List(ctx, opts)
	if err != nil {
		return nil, fmt.Errorf("list accounts: %w", err)
	}
	bindings, err := m.api.RbacV1().RoleBindings(metav1.NamespaceAll).List(ctx, opts)
	if err != nil {
		return nil, fmt.Errorf("list the accounts' roles: %w", err)
	}
	clusterBindings, err := m.api.RbacV1().ClusterRoleBindings().List(ctx, opts)
	if err != nil {
		return nil, fmt.Errorf("list the accounts' roles: %w", err)
	}

	byName := map[string]Account{}
	for _, item := range serviceAccounts.Items {
		a := Account{Name: item.Name, AllowRoot: allowsRoot(&item), Created: item.CreationTimestamp.Time}
		a.Expires, _ = time.Parse(time.RFC3339, item.Annotations[expiresKey]) // zero if unknown
		byName[a.Name] = a
	}
	addBinding := func(binding metav1.ObjectMeta, role rbacv1.RoleRef) {
		name := binding.Labels[accountLabel]
		if binding.Name != bindingPrefix+name {
			return // A copy under another name is not the account's own binding.
		}
		a := byName[name]
		a.Name = name
		a.Role = role.Name
		a.Namespace = binding.Namespace
		byName[name] = a
	}
	for _, b := range bindings.Items {
		addBinding(b.ObjectMeta, b.RoleRef)
	}
	for _, b := range clusterBindings.Items {
		addBinding(b.ObjectMeta, b.RoleRef)
	}

	found := make([]Account, 0, len(byName))
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		found = append(found, byName[name])
	}
	return found, nil
}

// Revoke deletes an account's binding and then the account, which invalidates all its tokens. The API's
// cache still authenticates the tokens for ten seconds, but they no longer have the role.
func (m *Manager) Revoke(ctx context.Context, name string) error {
	all, err := m.List(ctx)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(all, func(a Account) bool { return a.Name == name })
	if i < 0 {
		return fmt.Errorf("%q: %w", name, ErrNone)
	}

	binding := bindingPrefix + name
	if ns := all[i].Namespace; ns != "" {
		err = m.api.RbacV1().RoleBindings(ns).Delete(ctx, binding, metav1.DeleteOptions{})
	} else {
		err = m.api.RbacV1().ClusterRoleBindings().Delete(ctx, binding, metav1.DeleteOptions{})
	}
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("delete the role binding of account %q: %w", name, err)
	}
	if err := m.api.CoreV1().ServiceAccounts(Namespace).Delete(ctx, name, metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("delete account %q: %w", name, err)
	}
	return nil
}

// RevokeAgain revokes the accounts that exist although they were revoked, as after a restore.
func (m *Manager) RevokeAgain(ctx context.Context, revoked *Revocations) error {
	existing, err := m.api.CoreV1().ServiceAccounts(Namespace).List(ctx, metav1.ListOptions{LabelSelector: accountLabel})
	if err != nil {
		return fmt.Errorf("list accounts: %w", err)
	}
	var errs []error
	for _, account := range existing.Items {
		if revoked.Has(account.UID) {
			errs = append(errs, m.Revoke(ctx, account.Name))
		}
	}
	return errors.Join(errs...)
}
