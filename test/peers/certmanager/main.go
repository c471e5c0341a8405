// Command certmanager runs cert-manager's controller, webhook, cainjector or acmesolver, as its first
// argument says, with the flags that cert-manager's chart passes by default.
//
// It links only the self-signed and the CA issuer: the clients of the cloud providers would
// multiply the build time. The build tag acme adds the ACME issuer. There is no leader election.
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"
	ctrl "sigs.k8s.io/controller-runtime"
	metricsserver "sigs.k8s.io/controller-runtime/pkg/metrics/server"

	"github.com/cert-manager/cert-manager/internal/webhook"
	cmapi "github.com/cert-manager/cert-manager/pkg/apis/certmanager/v1"
	"github.com/cert-manager/cert-manager/pkg/controller"
	"github.com/cert-manager/cert-manager/pkg/controller/cainjector"
	"github.com/cert-manager/cert-manager/pkg/issuer/acme/http/solver"
	"github.com/cert-manager/cert-manager/pkg/util"
	webhookoptions "github.com/cert-manager/cert-manager/pkg/webhook/options"

	// Each registers a controller or an issuer.
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificate-shim/ingresses"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/approver"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/ca"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/selfsigned"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/issuing"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/keymanager"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/readiness"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/requestmanager"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/trigger"
	_ "github.com/cert-manager/cert-manager/pkg/controller/clusterissuers"
	_ "github.com/cert-manager/cert-manager/pkg/issuer/ca"
	_ "github.com/cert-manager/cert-manager/pkg/issuer/selfsigned"
)

func main() {
	components := map[string]func(context.Context, *pflag.FlagSet) error{
		"controller": runController, "webhook": runWebhook, "cainjector": runInjector, "acmesolver": runSolver,
	}
	if len(os.Args) < 2 || components[os.Args[1]] == nil {
		fmt.Fprintln(os.Stderr, "usage: certmanager controller|webhook|cainjector|acmesolver [FLAG...]")
		os.Exit(2)
	}
	ctrl.SetLogger(klog.Background())
	flags := pflag.NewFlagSet(os.Args[1], pflag.ContinueOnError)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	if err := components[os.Args[1]](ctrl.SetupSignalHandler(), flags); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func runController(ctx context.Context, flags *pflag.FlagSet) error {
	var opts controller.ContextOptions
	flags.StringVar(&opts.ClusterResourceNamespace, "cluster-resource-namespace", "", "namespace of the Secrets of ClusterIssuers")
	flags.StringVar(&opts.HTTP01SolverImage, "acme-http01-solver-image", "", "image of the pods that respond to HTTP-01 challenges")
	if err := flags.Parse(os.Args[2:]); err != nil {
		return err
	}
	opts.KubernetesAPIQPS, opts.KubernetesAPIBurst = 20, 50
	opts.DefaultIssuerKind, opts.DefaultIssuerGroup = cmapi.IssuerKind, cmapi.SchemeGroupVersion.Group
	opts.CertificateRequestMinimumBackoffDuration, opts.CertificateRequestMaximumBackoffDuration = time.Second, time.Minute
	opts.MaxConcurrentChallenges, opts.ACMEHTTP01SolverRunAsNonRoot = 60, true
	factory, err := controller.NewContextFactory(ctx, opts)
	if err != nil {
		return err
	}
	shared, err := factory.Build()
	if err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	for name, create := range controller.Known() {
		c, err := create(factory)
		if err != nil {
			return fmt.Errorf("create controller %s: %w", name, err)
		}
		group.Go(func() error { return c.Run(2, ctx) })
	}
	shared.SharedInformerFactory.Start(ctx.Done())
	shared.KubeSharedInformerFactory.Start(ctx.Done())
	shared.HTTP01ResourceMetadataInformersFactory.Start(ctx.Done())
	return group.Wait()
}

func runSolver(ctx context.Context, flags *pflag.FlagSet) error {
	var s solver.HTTP01Solver
	flags.IntVar(&s.ListenPort, "listen-port", 8089, "port to listen on")
	flags.StringVar(&s.Domain, "domain", "", "name to verify")
	flags.StringVar(&s.Token, "token", "", "token of the challenge")
	flags.StringVar(&s.Key, "key", "", "response to the challenge")
	if err := flags.Parse(os.Args[2:]); err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { os.Exit(0) })
	return s.Listen(klog.Background())
}

func runWebhook(ctx context.Context, flags *pflag.FlagSet) error {
	config, err := webhookoptions.NewWebhookConfiguration()
	if err != nil {
		return err
	}
	webhookoptions.AddConfigFlags(flags, config)
	if err := flags.Parse(os.Args[2:]); err != nil {
		return err
	}
	server, err := webhook.NewCertManagerWebhookServer(klog.Background(), *config)
	if err != nil {
		return err
	}
	return server.Run(ctx)
}

func runInjector(ctx context.Context, _ *pflag.FlagSet) error {
	api, err := rest.InClusterConfig()
	if err != nil {
		return err
	}
	api = util.RestConfigWithUserAgent(api, "cainjector") // its field manager is derived from that
	kinds, builder := runtime.NewScheme(), runtime.NewSchemeBuilder(scheme.AddToScheme, apiextensionsv1.AddToScheme, cmapi.AddToScheme)
	if err := builder.AddToScheme(kinds); err != nil {
		return err
	}
	manager, err := ctrl.NewManager(api, ctrl.Options{Scheme: kinds, Metrics: metricsserver.Options{BindAddress: "0"}})
	if err != nil {
		return err
	}
	err = cainjector.RegisterAllInjectors(ctx, manager, cainjector.SetupOptions{EnabledReconcilersFor: map[string]bool{
		cainjector.MutatingWebhookConfigurationName: true, cainjector.ValidatingWebhookConfigurationName: true,
	}})
	if err != nil {
		return err
	}
	return manager.Start(ctx)
}
