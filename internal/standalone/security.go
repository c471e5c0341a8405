package standalone

import (
	"crypto/tls"
	"fmt"
	"net"

	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/kubeletconfig"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/localapi"
	"github.com/holdfast-dev/holdfast/internal/localapi/auditlog"
	"github.com/holdfast-dev/holdfast/internal/standalone/encryption"
)

// configureSecurity applies the settings of the section "security" to the API's configuration. It returns the manager
// of encryption at rest, or nil if the node does not encrypt.
func configureSecurity(cfg *localapi.Config, env *environment) (*encryption.Manager, error) {
	settings := env.cfg.Security
	tlsConfig, notes, err := kubeletconfig.ParseTLS(settings.TLS())
	if err != nil {
		return nil, err
	}

	for _, note := range notes {
		env.log.Warn("questionable TLS setting", "detail", "security."+note)
	}
	cfg.Security = localapi.Security{
		PodSecurity:            settings.PodSecurity,
		DenyServiceExternalIPs: settings.DenyServiceExternalIPs != nil && *settings.DenyServiceExternalIPs,
		MinTLSVersion:          tlsConfig.MinVersion,
		CipherSuites:           tlsConfig.CipherSuites,
	}
	if settings.Audit.On() {
		cfg.Security.AuditPolicy, err = auditlog.LoadPolicy(settings.Audit.PolicyFile)
		if err != nil {
			return nil, fmt.Errorf("security.audit.policyFile: %w", err)
		}
		cfg.Security.Audit = newAuditLog(env).Backend()
	}

	manager, err := encryption.New(encryption.Config{
		Instance: env.in,
		Encrypt:  settings.EncryptSecrets,
		KeyFile:  settings.EncryptionKeyFile,
		Report:   env.status.Reporter("encryption", health.Object{Kind: "Encryption"}),
		Log:      env.logger("encryption"),
	})
	if manager != nil {
		cfg.SecretTransformer = manager.Transformer()
	}
	return manager, err
}

func newAuditLog(env *environment) *auditlog.Log {
	cfg := env.cfg.Security.Audit.Log(env.in.Root)
	log := env.logger("audit")
	cfg.Report = func(err error) {
		if err == nil {
			log.Info("the audit log is written again")
			env.status.SetProblems("audit log", nil)
			return
		}
		log.Error("cannot write the audit log", "err", err)
		env.status.SetProblems("audit log", []health.Problem{{
			Code: health.AuditLogFailing, Severity: health.Error, File: cfg.Path,
			Message: "requests are served but not recorded: " + err.Error(),
			Hint:    "free space on its disk, or set another security.audit.path",
		}})
	}
	return auditlog.New(cfg)
}

// applyRevocation makes the kubelet's server reject revoked certificates and accounts, as the API does.
func applyRevocation(cfg *kubelet.Config, api *apiServer) {
	cfg.Admit = api.AdmitAccount
	cfg.TLS.VerifyConnection = func(state tls.ConnectionState) error {
		if len(state.PeerCertificates) == 0 {
			return nil
		}
		return api.VerifyClient(state.PeerCertificates[0])
	}
	var listeners []net.Listener
	for _, l := range cfg.Listeners {
		listeners = append(listeners, api.CloseOnRevocation(l))
	}
	cfg.Listeners = listeners
}

// replaceAdmin replaces the administrator's certificate and kubeconfig.
func (a *agent) replaceAdmin() error {
	n := a.node.Load()
	if n == nil {
		return errNotReady
	}
	return n.api.ReplaceAdmin()
}
