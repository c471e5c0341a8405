package holdfastcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/kube/portlist"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/container"
	"github.com/holdfast-dev/holdfast/internal/localapi/accounts"
	"github.com/holdfast-dev/holdfast/internal/localapi/pki"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// defaultExpires is the default lifetime of a token.
const defaultExpires = 30 * 24 * time.Hour

// apiTimeout bounds each command's work with the API.
const apiTimeout = 30 * time.Second

// kubeconfigFlags are the flags of `holdfast kubeconfig`.
type kubeconfigFlags struct {
	user, role, namespace string
	serviceAccount        string
	ports                 string
	allowRoot             bool
	expires               time.Duration
	server, file          string
	list                  bool
	revoke                string
	replaceAdmin          bool
	format                cli.Format

	// isRenewal indicates that --user names an account that existed before.
	isRenewal bool
}

func newKubeconfig(g *global) *cobra.Command {
	var f kubeconfigFlags
	cmd := &cobra.Command{
		Use:   "kubeconfig",
		Short: "Create or revoke a kubeconfig for another host",
		Long: `Writes a kubeconfig for kubectl on another host. The API must be reachable from
there: see --bind-address of "holdfast up".

With --user it contains a token of a limited account, which is created if
needed: a service account in the namespace ` + accounts.Namespace + `, bound to one
cluster role in the namespace --namespace, or else in all namespaces. A missing
namespace is created too. The token expires after --expires; --revoke invalidates
all tokens of an account.

With --service-account it contains a token of an existing service account. With
neither flag it contains the administrator's credentials.

A role that writes is granted only in a namespace that enforces the Pod Security
level baseline or more. The command labels the namespace if its workloads comply.

An account that writes anywhere else can become root on this host. It needs
--allow-root, or the role cluster-admin in all namespaces.`,
		Example: `  holdfast kubeconfig --user anna --file anna.kubeconfig           # can read everything except Secrets
  holdfast kubeconfig --user ci --role edit --namespace web --ports 8080 --expires 24h
  holdfast kubeconfig --user anna --server edge.example.com        # by that name
  docker exec node holdfast kubeconfig --server "$(docker port node 6443)"
  holdfast kubeconfig --service-account web/deployer
  holdfast kubeconfig --list
  holdfast kubeconfig --revoke anna
  holdfast kubeconfig --replace-admin`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			in, err := g.open()
			if err != nil {
				return err
			}
			if err := f.validate(cmd); err != nil {
				return err
			}
			if err := cli.NeedRoot(cmd); err != nil {
				return err
			}

			ctx, cancel := context.WithTimeout(cmd.Context(), apiTimeout)
			defer cancel()
			return f.run(ctx, cmd, in)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&f.user, "user", "", "name of the account: lower-case letters, digits and dashes")
	flags.StringVar(&f.role, "role", "view", "cluster role of the account: view, edit, admin, cluster-admin, or a custom one")
	flags.StringVarP(&f.namespace, "namespace", "n", "", "namespace in which the role is bound (default all namespaces)")
	flags.StringVar(&f.serviceAccount, "service-account", "", "existing service account, as NAMESPACE/NAME")
	flags.StringVar(&f.ports, "ports", "", "ports of the host to add to those that the namespace's users may publish, such as 443,8000-8010")
	flags.BoolVar(&f.allowRoot, "allow-root", false, "accept that the account can become root on this host, and label no namespace")
	cli.DurationVar(flags, &f.expires, "expires", defaultExpires, "lifetime of the token, such as 24h")
	flags.StringVar(&f.server, "server", "auto", "address or name by which the other host reaches the API, with or without a port; auto picks one that the API listens on")
	flags.StringVarP(&f.file, "file", "f", "", "file to write, with mode 0600 (default standard output)")
	flags.BoolVar(&f.list, "list", false, "list the accounts")
	flags.StringVar(&f.revoke, "revoke", "", "delete the account of this name, and with it all its tokens")
	flags.BoolVar(&f.replaceAdmin, "replace-admin", false, "issue a new certificate for the administrator, and revoke all earlier ones")
	flags.VarP(&f.format, "output", "o", "output format of --list")
	cmd.MarkFlagsMutuallyExclusive("user", "service-account", "list", "revoke", "replace-admin")
	return cmd
}

// validate rejects flags that would have no effect.
func (f *kubeconfigFlags) validate(cmd *cobra.Command) error {
	given := cmd.Flags().Changed
	need := func(flag string, others ...string) error {
		if given(flag) && !slices.ContainsFunc(others, given) {
			return fmt.Errorf("--%s requires --%s", flag, strings.Join(others, " or --"))
		}
		return nil
	}
	errs := []error{
		need("role", "user"),
		need("namespace", "user"),
		need("expires", "user", "service-account"),
		need("allow-root", "user", "service-account"),
		need("ports", "namespace", "service-account"),
		need("output", "list"),
	}
	if _, err := portlist.Parse(f.ports); err != nil {
		errs = append(errs, fmt.Errorf("--ports: %w", err))
	}
	if namespace, name, _ := strings.Cut(f.serviceAccount, "/"); f.serviceAccount != "" && (namespace == "" || name == "") {
		errs = append(errs, fmt.Errorf("--service-account %q: want NAMESPACE/NAME", f.serviceAccount))
	}
	if given("list") || given("revoke") || given("replace-admin") {
		for _, flag := range []string{"server", "file"} {
			if given(flag) {
				errs = append(errs, fmt.Errorf("--%s cannot be used with --list, --revoke or --replace-admin", flag))
			}
		}
	}

	// An empty name is most likely an unset shell variable. It must not count as an absent flag, because the
	// command would then write the administrator's credentials.
	for _, flag := range []string{"user", "service-account", "revoke"} {
		if given(flag) && cmd.Flags().Lookup(flag).Value.String() == "" {
			errs = append(errs, fmt.Errorf("--%s is empty", flag))
		}
	}
	return errors.Join(errs...)
}

func (f *kubeconfigFlags) run(ctx context.Context, cmd *cobra.Command, in *instance.Instance) error {
	if f.replaceAdmin {
		return replaceAdmin(ctx, cli.Escape(cmd.OutOrStdout()), in)
	}
	report, err := control.NewClient(in.ControlSocket()).Report(ctx)
	if err != nil {
		return fmt.Errorf("%w (start it with %q)", err, in.UpCommand())
	}
	config, err := in.AdminConfig()
	if err != nil {
		return err
	}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return err
	}
	settings, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return err
	}
	manager := accounts.New(client, settings.Security.PodSecurity, func(context.Context) ([]health.Object, error) {
		return control.PrivilegedWorkloads(report.Applications), nil
	})
	switch {
	case f.list:
		return listAccounts(ctx, cmd.OutOrStdout(), manager, f.format)
	case f.revoke != "":
		if err := manager.Revoke(ctx, f.revoke); err != nil {
			return fmt.Errorf("revoke %w (see %q)", err, in.WithRootDir(shellword.Command("holdfast kubeconfig --list")))
		}
		fmt.Fprintf(cmd.OutOrStdout(), "Account %s is revoked: its tokens stop working within ten seconds.\n", f.revoke)
		return nil
	}

	listensOutside := len(report.APIOutside) > 0
	if f.server == "auto" && listensOutside && container.Detect() == container.Application {
		fmt.Fprintln(cmd.ErrOrStderr(), `Note: the kubeconfig expects the API's port on the same port of the engine's host; for another, add --server "$(docker port NAME 6443)".`)
		f.server = "127.0.0.1"
	}
	cluster, err := clusterEntry(f.server, report, cmd.ErrOrStderr())
	if err != nil {
		return err
	}

	// The CA is copied from the administrator's kubeconfig. So are the credentials, unless the user named an account.
	admin, err := clientcmd.LoadFromFile(in.Kubeconfig())
	if err != nil {
		return fmt.Errorf("the administrator's kubeconfig: %w", err)
	}
	current := admin.Contexts[admin.CurrentContext]
	cluster.CertificateAuthorityData = admin.Clusters[current.Cluster].CertificateAuthorityData
	userName, auth, err := f.credentials(ctx, cmd.ErrOrStderr(), manager, admin.AuthInfos[current.AuthInfo])
	if _, isRoot := errors.AsType[*accounts.RootError](err); isRoot {
		return fmt.Errorf("%w; give it a namespace of its own, or add --allow-root if you trust it with the host", err)
	}
	if err != nil {
		return err
	}
	if err := f.prepareNamespaces(ctx, cmd.ErrOrStderr(), manager); err != nil {
		return err
	}
	return f.write(cmd.OutOrStdout(), kubeconfig(report.Node, userName, f.namespace, cluster, auth))
}

const quotaNote = `Note: namespace %s has no ResourceQuota, so this account can fill the node.
To prevent that, save this quota in the manifest directory. It also counts your own objects in the namespace, so raise a number if they need more.
---
%s`

// account returns the service account that the flags name. Both results are empty for the administrator.
func (f *kubeconfigFlags) account() (namespace, name string) {
	if f.user != "" {
		return accounts.Namespace, f.user
	}
	namespace, name, _ = strings.Cut(f.serviceAccount, "/")
	return namespace, name
}

// prepareNamespaces lists the ports of --ports where the account writes, and says what it can do there.
func (f *kubeconfigFlags) prepareNamespaces(ctx context.Context, notes io.Writer, manager *accounts.Manager) error {
	namespace, name := f.account()
	if name == "" {
		return nil
	}
	writable, err := manager.WritableNamespaces(ctx, namespace, name)
	if err != nil {
		return err
	}
	ports, _ := portlist.Parse(f.ports) // validate has checked it
	if len(ports) > 0 && len(writable) == 0 {
		return errors.New("--ports has no effect, because the account has no role that writes in a single namespace")
	}

	for _, namespace := range writable {
		if err := manager.AllowPorts(ctx, namespace, ports); err != nil {
			return err
		}
		if f.isRenewal {
			continue // The first kubeconfig had the notes.
		}
		if !f.allowRoot {
			fmt.Fprintf(notes, "Note: namespace %s enforces Pod Security, for your own pods too. Its users may publish only the ports that you list with --ports.\n", namespace)
		}
		quota, err := manager.SuggestQuota(ctx, namespace)
		if err != nil {
			return err
		}
		if quota != "" {
			fmt.Fprintf(notes, quotaNote, namespace, quota)
		}
	}
	return nil
}

// credentials returns the kubeconfig's user name and credentials.
func (f *kubeconfigFlags) credentials(ctx context.Context, notes io.Writer, manager *accounts.Manager, admin *clientcmdapi.AuthInfo) (string, *clientcmdapi.AuthInfo, error) {
	if f.user == "" && f.serviceAccount == "" {
		fmt.Fprintln(notes, "Note: these are the administrator's credentials, which have full access; --user creates limited ones.")
		return "admin", admin, nil
	}
	if err := pki.CheckClock(time.Now()); err != nil {
		return "", nil, err
	}
	token, err := f.token(ctx, notes, manager)
	if err != nil {
		return "", nil, err
	}
	userName := cmp.Or(f.user, strings.Replace(f.serviceAccount, "/", "-", 1))
	fmt.Fprintf(notes, "Note: the token of %s expires on %s.\n", userName, token.Expires.UTC().Format(time.DateTime+" UTC"))
	return userName, &clientcmdapi.AuthInfo{Token: token.Secret}, nil
}

// token returns a token of the account, once the account is confined or may be root.
func (f *kubeconfigFlags) token(ctx context.Context, notes io.Writer, manager *accounts.Manager) (accounts.Token, error) {
	if f.user != "" {
		grant, err := manager.Grant(ctx, accounts.Account{Name: f.user, Role: f.role, Namespace: f.namespace, AllowRoot: f.allowRoot}, f.expires)
		if grant.IsNewNamespace {
			fmt.Fprintf(notes, "Note: namespace %s did not exist, and is created.\n", f.namespace)
		}
		f.isRenewal = !grant.IsNewAccount
		return grant.Token, err
	}
	namespace, name := f.account()
	token, err := manager.Token(ctx, namespace, name, f.expires)
	if err == nil && !f.allowRoot {
		err = manager.Confine(ctx, namespace, name)
	}
	return token, err
}

// clusterEntry returns the kubeconfig's cluster for the value of --server.
func clusterEntry(server string, report *control.Report, notes io.Writer) (*clientcmdapi.Cluster, error) {
	local, err := url.Parse(report.API)
	if err != nil || local.Port() == "" {
		return nil, fmt.Errorf("the node reports an unusable API address %q; see \"holdfast status\"", report.API)
	}
	if server == "auto" {
		if len(report.APIOutside) == 0 {
			fmt.Fprintln(notes, `Note: the API listens only on this host, so the kubeconfig works only here; see --bind-address of "holdfast up".`)
			return &clientcmdapi.Cluster{Server: report.API}, nil
		}
		return &clientcmdapi.Cluster{Server: "https://" + report.APIOutside[0]}, nil
	}

	server, _, _ = strings.Cut(server, "\n") // "docker port" prints a line for each IP family
	host := strings.TrimSuffix(strings.TrimPrefix(server, "https://"), "/")
	port := local.Port()
	if h, p, err := net.SplitHostPort(host); err == nil {
		host = h
		port = p
	}
	host = strings.Trim(host, "[]")
	// "docker port" prints an unspecified address for a port that is published on all addresses.
	if ip := net.ParseIP(host); ip.IsUnspecified() {
		host = "127.0.0.1"
	}
	if host == "" || strings.ContainsAny(host, "/ @") {
		return nil, fmt.Errorf("--server %q: want an address or a name, with or without a port", server)
	}
	cluster := &clientcmdapi.Cluster{Server: "https://" + net.JoinHostPort(host, port)}
	if !certificateNamesHost(host, report.Certificates) {
		// Verifying the node's name instead is equally safe, because the CA is private to the node.
		cluster.TLSServerName = report.Node
		fmt.Fprintf(notes, "Note: the API's certificate does not name %s: the kubeconfig expects the name %s in it instead. For other clients name it with --api-name of \"holdfast up\".\n", host, report.Node)
	}
	return cluster, nil
}

// certificateNamesHost reports whether the API's certificate names a host.
func certificateNamesHost(host string, certificates []control.Certificate) bool {
	for _, c := range certificates {
		if c.Name != "apiserver" {
			continue
		}
		return slices.ContainsFunc(c.Names, func(name string) bool {
			_, rest, ok := strings.Cut(host, ".")
			matchesWildcard := ok && strings.EqualFold(name, "*."+rest)
			return strings.EqualFold(name, host) || matchesWildcard
		})
	}
	return false
}

// kubeconfig builds a kubeconfig with one context. Its entries are named after the node, so that
// the kubeconfigs of several nodes can be merged.
func kubeconfig(node, userName, namespace string, cluster *clientcmdapi.Cluster, auth *clientcmdapi.AuthInfo) *clientcmdapi.Config {
	c := clientcmdapi.NewConfig()
	user := userName + "@" + node
	c.Clusters[node] = cluster
	c.AuthInfos[user] = auth
	c.Contexts[user] = &clientcmdapi.Context{Cluster: node, AuthInfo: user, Namespace: namespace}
	c.CurrentContext = user
	return c
}

func (f *kubeconfigFlags) write(out io.Writer, c *clientcmdapi.Config) error {
	data, err := clientcmd.Write(*c)
	if err != nil {
		return fmt.Errorf("encode the kubeconfig: %w", err)
	}
	if f.file == "" {
		_, err = out.Write(data)
		return err
	}
	return atomicfile.Write(f.file, data, 0o600)
}

func listAccounts(ctx context.Context, out io.Writer, manager *accounts.Manager, format cli.Format) error {
	list, err := manager.List(ctx)
	if err != nil {
		return err
	}
	if done, err := format.Data(out, list); done {
		return err
	}
	if len(list) == 0 {
		fmt.Fprintln(out, "No accounts.")
		return nil
	}
	now := time.Now()
	grid := cli.NewGrid(out, "account", "role", "namespace", "age", "expires")
	for _, a := range list {
		expires := ""
		switch {
		case a.Expires.IsZero():
		case a.Expires.Before(now):
			expires = "expired"
		default:
			expires = a.Expires.UTC().Format(time.DateTime)
		}
		where := a.Namespace
		if where == "" {
			where = "(all)"
		}
		grid.Row(a.Name, a.Role, where, cli.Age(a.Created, now), expires)
	}
	return grid.Flush()
}
