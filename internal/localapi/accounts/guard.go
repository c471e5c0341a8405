package accounts

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/localapi/controller"
)

// recheckInterval is the time between two checks of an account that has a problem. Its cause may be a workload, and
// the Guard does not watch those.
const recheckInterval = 10 * time.Second

// A Guard keeps the existing accounts confined. An account loses that state if a restore, an edit of a file or the
// owner removes a namespace's label, or binds another role. A node without accounts costs it no request.
type Guard struct {
	defaultLevel string
	log          *slog.Logger
	problems     atomic.Pointer[[]health.Problem]
}

// NewGuard returns a Guard. defaultLevel is as in [New].
func NewGuard(defaultLevel string, log *slog.Logger) *Guard {
	g := &Guard{defaultLevel: defaultLevel, log: log}
	g.problems.Store(new([]health.Problem))
	return g
}

// Problems returns an error for each account that cannot be confined. It is safe for concurrent use.
func (g *Guard) Problems() []health.Problem { return slices.Clone(*g.problems.Load()) }

// Run confines the accounts until ctx is done. The informers of RBAC, namespaces and service accounts must be running.
func (g *Guard) Run(ctx context.Context, client kubernetes.Interface, f informers.SharedInformerFactory, privileged PrivilegedWorkloads) {
	recheck := notify.NewSignal()
	timer := time.AfterFunc(recheckInterval, recheck.Notify)
	defer timer.Stop()

	rbac, serviceAccounts := f.Rbac().V1(), f.Core().V1().ServiceAccounts()
	// The loop fails only when the server stops.
	_ = controller.Loop{
		Name: "confine accounts", Log: g.log, Trigger: recheck,
		Informers: []cache.SharedIndexInformer{
			serviceAccounts.Informer(), f.Core().V1().Namespaces().Informer(),
			rbac.Roles().Informer(), rbac.RoleBindings().Informer(), rbac.ClusterRoles().Informer(), rbac.ClusterRoleBindings().Informer(),
		},
		Reconcile: func(ctx context.Context) error {
			all, err := serviceAccounts.Lister().ServiceAccounts(Namespace).List(labels.Everything())
			if err != nil {
				return err
			}
			problems, err := New(client, g.defaultLevel, privileged).confineAll(ctx, all)
			if len(problems) > 0 {
				timer.Reset(recheckInterval)
			}
			if err == nil || len(problems) > 0 {
				g.problems.Store(&problems)
			}
			return err
		},
	}.Run(ctx)
}

// confineAll confines accounts, and returns a problem for each that stays unconfined.
func (m *Manager) confineAll(ctx context.Context, accounts []*corev1.ServiceAccount) ([]health.Problem, error) {
	accounts = slices.DeleteFunc(accounts, func(a *corev1.ServiceAccount) bool { return !IsAccount(a) || allowsRoot(a) })
	if len(accounts) == 0 {
		return nil, nil
	}
	p, err := m.readPermissions(ctx)
	if err != nil {
		return nil, err
	}

	var problems []health.Problem
	var errs []error
	for _, account := range accounts {
		err := m.confine(ctx, p, Namespace, account.Name)
		if root, ok := errors.AsType[*RootError](err); ok {
			problems = append(problems, rootProblem(account.Name, root.Reason))
			continue
		}
		errs = append(errs, err)
	}
	health.Sort(problems)
	return problems, errors.Join(errs...) // the accounts are independent
}

func rootProblem(account, reason string) health.Problem {
	revoke := shellword.Command("holdfast kubeconfig").Flag("--revoke", account)
	return health.Problem{
		Code: health.AccountIsRoot, Severity: health.Error, Object: health.Object{Kind: "ServiceAccount", Namespace: Namespace, Name: account},
		Message: "the account can become root on this host: " + reason,
		Hint: shellword.Remedyf("run %q, or remove that cause; if you trust the account with the host, create its kubeconfig again with --allow-root",
			revoke),
	}
}
