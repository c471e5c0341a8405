package localapi

import (
	"context"
	"fmt"
	"io"
	"sync"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/admission/initializer"
	"k8s.io/apiserver/pkg/admission/plugin/namespace/lifecycle"
	mutatingpolicy "k8s.io/apiserver/pkg/admission/plugin/policy/mutating"
	validatingpolicy "k8s.io/apiserver/pkg/admission/plugin/policy/validating"
	"k8s.io/apiserver/pkg/admission/plugin/resourcequota"
	webhookinitializer "k8s.io/apiserver/pkg/admission/plugin/webhook/initializer"
	mutatingwebhook "k8s.io/apiserver/pkg/admission/plugin/webhook/mutating"
	validatingwebhook "k8s.io/apiserver/pkg/admission/plugin/webhook/validating"
	"k8s.io/apiserver/pkg/authentication/user"
	quota "k8s.io/apiserver/pkg/quota/v1"
	genericapiserver "k8s.io/apiserver/pkg/server"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	"k8s.io/client-go/dynamic"
	core "k8s.io/kubernetes/pkg/apis/core"
	controlplaneadmission "k8s.io/kubernetes/pkg/controlplane/apiserver/admission"
	"k8s.io/kubernetes/pkg/kubeapiserver/admission/exclusion"
	quotainstall "k8s.io/kubernetes/pkg/quota/v1/install"
	"k8s.io/kubernetes/plugin/pkg/admission/certificates/approval"
	"k8s.io/kubernetes/plugin/pkg/admission/certificates/ctbattest"
	"k8s.io/kubernetes/plugin/pkg/admission/certificates/signing"
	"k8s.io/kubernetes/plugin/pkg/admission/certificates/subjectrestriction"
	"k8s.io/kubernetes/plugin/pkg/admission/defaulttolerationseconds"
	"k8s.io/kubernetes/plugin/pkg/admission/limitranger"
	"k8s.io/kubernetes/plugin/pkg/admission/network/defaultingressclass"
	"k8s.io/kubernetes/plugin/pkg/admission/network/denyserviceexternalips"
	"k8s.io/kubernetes/plugin/pkg/admission/nodedeclaredfeatures"
	"k8s.io/kubernetes/plugin/pkg/admission/podresize"
	"k8s.io/kubernetes/plugin/pkg/admission/podtopologylabels"
	"k8s.io/kubernetes/plugin/pkg/admission/priority"
	"k8s.io/kubernetes/plugin/pkg/admission/runtimeclass"
	"k8s.io/kubernetes/plugin/pkg/admission/security/podsecurity"
	"k8s.io/kubernetes/plugin/pkg/admission/serviceaccount"
	"k8s.io/kubernetes/plugin/pkg/admission/storage/persistentvolume/resize"
	"k8s.io/kubernetes/plugin/pkg/admission/storage/storageclass/setdefault"
	"k8s.io/kubernetes/plugin/pkg/admission/storage/storageobjectinuseprotection"
)

// An admissionPlugin is one step of the admission chain.
type admissionPlugin struct {
	name     string
	register func(*admission.Plugins)
	// trigger is the resource that configures the plugin, if the plugin has nothing to do
	// without an object of that resource. See lazyPlugin.
	trigger string
}

// admissionPlugins returns upstream's default plugins and the optional DenyServiceExternalIPs, in
// upstream's order. Two plugins are left out: TaintNodesByCondition, whose taint only the node lifecycle
// controller would remove, and PodGroupProtection, whose resource is not served.
func (s *Server) admissionPlugins(a *api) []admissionPlugin {
	// custom describes a plugin that is created here instead of by upstream's Register function.
	custom := func(name string, create func() (admission.Interface, error)) admissionPlugin {
		return admissionPlugin{name: name, register: func(plugins *admission.Plugins) {
			plugins.Register(name, func(io.Reader) (admission.Interface, error) { return create() })
		}}
	}
	return []admissionPlugin{
		custom(lifecycle.PluginName, func() (admission.Interface, error) {
			return lifecycle.NewLifecycle(sets.New(systemNamespaces...))
		}),
		{limitranger.PluginName, limitranger.Register, ""},
		custom(serviceaccount.PluginName, func() (admission.Interface, error) {
			return &mirrorPods{serviceaccount.NewServiceAccount(), NodeUser(s.cfg.NodeName)}, nil
		}),
		{podsecurity.PluginName, podsecurity.Register, ""},
		{priority.PluginName, priority.Register, ""},
		{defaulttolerationseconds.PluginName, defaulttolerationseconds.Register, ""},
		{setdefault.PluginName, setdefault.Register, ""},
		{storageobjectinuseprotection.PluginName, storageobjectinuseprotection.Register, ""},
		{resize.PluginName, resize.Register, ""},
		{runtimeclass.PluginName, runtimeclass.Register, ""},
		{approval.PluginName, approval.Register, ""},
		{signing.PluginName, signing.Register, ""},
		{ctbattest.PluginName, ctbattest.Register, ""},
		{subjectrestriction.PluginName, subjectrestriction.Register, ""},
		{defaultingressclass.PluginName, defaultingressclass.Register, "ingressclasses.networking.k8s.io"},
		{denyserviceexternalips.PluginName, denyserviceexternalips.Register, ""},
		{podtopologylabels.PluginName, podtopologylabels.Register, ""},
		{nodedeclaredfeatures.PluginName, nodedeclaredfeatures.Register, ""},
		{podresize.PluginName, podresize.Register, ""},
		custom("HoldfastWarnings", func() (admission.Interface, error) { return newWarnings(a.client, s.cfg.EnforcesPolicies), nil }),
		custom("HoldfastBacklog", func() (admission.Interface, error) {
			return backlogPlugin{a.informers.Core().V1().Pods().Lister()}, nil
		}),
		custom("HoldfastReverts", func() (admission.Interface, error) { return revertsPlugin{s.revertWarning}, nil }),
		{mutatingpolicy.PluginName, mutatingpolicy.Register, "mutatingadmissionpolicies.admissionregistration.k8s.io"},
		{mutatingwebhook.PluginName, mutatingwebhook.Register, "mutatingwebhookconfigurations.admissionregistration.k8s.io"},
		custom("HoldfastPodAnnotator", func() (admission.Interface, error) { return annotatorPlugin{s.annotatePod}, nil }),
		custom("HoldfastLimitedUsers", func() (admission.Interface, error) {
			return &limitedUsersPlugin{
				client: a.client, kubelet: NodeUser(s.cfg.NodeName), defaultLevel: s.cfg.Security.PodSecurity, hostBalances: s.cfg.HostIsLoadBalancer,
				definesClaim: s.definesClaim, serviceDefinition: s.serviceDefinition,
			}, nil
		}),
		custom("HoldfastClaimsInUse", func() (admission.Interface, error) { return claimsInUsePlugin{a.client, s.definesClaim}, nil }),
		custom("HoldfastHelmRevisions", func() (admission.Interface, error) {
			return &helmRevisionsPlugin{isManaged: s.isManagedRelease}, nil
		}),
		custom("HoldfastEntryLimit", func() (admission.Interface, error) {
			return &entryLimitPlugin{kubelet: NodeUser(s.cfg.NodeName)}, nil
		}),
		custom("HoldfastEventLimit", func() (admission.Interface, error) {
			return &eventLimitPlugin{kubelet: NodeUser(s.cfg.NodeName), budgets: &s.eventBudgets}, nil
		}),
		{validatingpolicy.PluginName, validatingpolicy.Register, "validatingadmissionpolicies.admissionregistration.k8s.io"},
		{validatingwebhook.PluginName, validatingwebhook.Register, "validatingwebhookconfigurations.admissionregistration.k8s.io"},
		{resourcequota.PluginName, resourcequota.Register, "resourcequotas"},
	}
}

func (s *Server) configureAdmission(cfg *genericapiserver.Config, a *api) error {
	initializers, err := admissionInitializers(cfg, a)
	if err != nil {
		return fmt.Errorf("set up admission: %w", err)
	}

	chain := admission.NewPlugins()
	// The plugins with a trigger are registered here. In the chain, a lazyPlugin takes the place of each.
	deferred := admission.NewPlugins()
	var order []string
	for _, p := range s.admissionPlugins(a) {
		if p.name == denyserviceexternalips.PluginName && !s.cfg.Security.DenyServiceExternalIPs {
			continue
		}
		order = append(order, p.name)
		if p.trigger == "" {
			p.register(chain)
			continue
		}
		p.register(deferred)
		create := sync.OnceValues(func() (admission.Interface, error) {
			defer a.informers.Start(a.stop)
			return initLazyPlugin(deferred, p.name, initializers, cfg, a)
		})
		lazy := &lazyPlugin{api: a, trigger: schema.ParseGroupResource(p.trigger), plugin: create}
		chain.Register(p.name, func(io.Reader) (admission.Interface, error) { return lazy, nil })
	}

	configs := admissionConfig{podSecurity: s.cfg.Security.PodSecurity, kubelet: NodeUser(s.cfg.NodeName)}
	cfg.AdmissionControl, err = chain.NewFromPlugins(order, configs, initializers, admission.Decorators{})
	if err != nil {
		return fmt.Errorf("set up admission: %w", err)
	}
	return nil
}

func admissionInitializers(cfg *genericapiserver.Config, a *api) (admission.PluginInitializers, error) {
	dynamicClient, err := dynamic.NewForConfig(a.loopback)
	if err != nil {
		return nil, err
	}
	return admission.PluginInitializers{
		initializer.New(a.client, dynamicClient, a.informers, cfg.Authorization.Authorizer,
			utilfeature.DefaultFeatureGate, cfg.EffectiveVersion, a.stop, a.mapper),
		webhookinitializer.NewPluginInitializer(bypassProxy, a.services),
	}, nil
}

// initLazyPlugin creates a plugin that has a trigger. The quota evaluators are created only with
// their plugin, because they watch ResourceClaims and DeviceClasses.
func initLazyPlugin(plugins *admission.Plugins, name string, common admission.PluginInitializer, cfg *genericapiserver.Config, a *api) (_ admission.Interface, err error) {
	var evaluators quota.Configuration
	if name == resourcequota.PluginName {
		evaluators, err = quotainstall.NewQuotaConfigurationForAdmission(a.informers, cfg.MergedResourceConfig)
		if err != nil {
			return nil, fmt.Errorf("create the quota evaluators: %w", err)
		}
	}
	return plugins.InitPlugin(name, nil, admission.PluginInitializers{
		common, controlplaneadmission.NewPluginInitializer(evaluators, exclusion.Excluded()),
	})
}

// A lazyPlugin creates a plugin with the first request after its trigger
// resource came into use. That saves an idle node the plugins' informers and pollers; the plugin
// for mutating policies fetches the OpenAPI documents every five seconds. A new plugin blocks
// requests until its informers have synced, so no request slips through.
type lazyPlugin struct {
	api     *api
	trigger schema.GroupResource
	plugin  func() (admission.Interface, error)
}

func (*lazyPlugin) Handles(admission.Operation) bool { return true }

func (l *lazyPlugin) Admit(ctx context.Context, a admission.Attributes, o admission.ObjectInterfaces) error {
	plugin, err := l.pluginFor(ctx, a)
	if mutating, ok := plugin.(admission.MutationInterface); ok {
		return mutating.Admit(ctx, a, o)
	}
	return err
}

func (l *lazyPlugin) Validate(ctx context.Context, a admission.Attributes, o admission.ObjectInterfaces) error {
	plugin, err := l.pluginFor(ctx, a)
	if validating, ok := plugin.(admission.ValidationInterface); ok {
		return validating.Validate(ctx, a, o)
	}
	return err
}

// pluginFor returns the plugin, or nil if it does not apply to the request.
func (l *lazyPlugin) pluginFor(ctx context.Context, a admission.Attributes) (admission.Interface, error) {
	// The server's own writes at startup are exempt. A webhook's pod starts only
	// after the server is ready, so the webhook would block startup forever.
	caller := a.GetUserInfo()
	isOwnRequest := caller != nil && caller.GetName() == user.APIServerUser
	if isOwnRequest && !l.api.bootstrapped.Load() {
		return nil, nil
	}
	if used, err := l.api.storages.usage.inUse(ctx, l.trigger); err != nil || !used {
		return nil, err
	}
	plugin, err := l.plugin()
	if err != nil || !plugin.Handles(a.GetOperation()) {
		return nil, err
	}
	return plugin, nil
}

// mirrorPods is upstream's ServiceAccount plugin, except that mirror pods of
// this node's kubelet may refer to service accounts and secrets. A cluster
// forbids that, because write access to a node's manifest directory would expose
// the cluster's secrets. Here the directory and the API have the same owner.
type mirrorPods struct {
	*serviceaccount.Plugin

	kubelet string // user name
}

// Admit leaves an exempt pod unchanged, so that it matches its static pod.
func (m *mirrorPods) Admit(ctx context.Context, a admission.Attributes, o admission.ObjectInterfaces) error {
	if m.exempt(a) {
		return nil
	}
	return m.Plugin.Admit(ctx, a, o)
}

// Validate accepts an exempt pod.
func (m *mirrorPods) Validate(ctx context.Context, a admission.Attributes, o admission.ObjectInterfaces) error {
	if m.exempt(a) {
		return nil
	}
	return m.Plugin.Validate(ctx, a, o)
}

func (m *mirrorPods) exempt(a admission.Attributes) bool {
	pod, ok := a.GetObject().(*core.Pod)
	if !ok || a.GetSubresource() != "" || a.GetOperation() != admission.Create {
		return false
	}
	_, mirror := pod.Annotations[core.MirrorPodAnnotationKey]
	return mirror && a.GetUserInfo().GetName() == m.kubelet
}
