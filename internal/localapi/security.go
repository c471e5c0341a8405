package localapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/audit"
	"k8s.io/kubernetes/plugin/pkg/admission/security/podsecurity"
	podsecurityv1 "k8s.io/pod-security-admission/admission/api/v1"
)

// Security contains the optional restrictions of a Server. The zero value has upstream's defaults.
type Security struct {
	// PodSecurity is the Pod Security level of namespaces that have no label for it, except
	// kube-system. Default: privileged.
	PodSecurity string
	// DenyServiceExternalIPs rejects new uses of a Service's externalIPs.
	DenyServiceExternalIPs bool
	// MinTLSVersion and CipherSuites are as in tls.Config. Default: TLS 1.2, and Go's suites.
	MinTLSVersion uint16
	CipherSuites  []uint16
	// Audit receives the events that AuditPolicy selects. Set both or neither.
	Audit       audit.Backend
	AuditPolicy audit.PolicyRuleEvaluator
}

// admissionConfig provides the configuration of the admission plugins.
type admissionConfig struct {
	podSecurity string // the default level, or ""
	kubelet     string // user name
}

// ConfigFor implements admission.ConfigProvider. It returns nil for a plugin's defaults.
func (c admissionConfig) ConfigFor(plugin string) (io.Reader, error) {
	if plugin != podsecurity.PluginName || c.podSecurity == "" {
		return nil, nil
	}
	data, err := json.Marshal(podsecurityv1.PodSecurityConfiguration{
		TypeMeta: metav1.TypeMeta{APIVersion: podsecurityv1.SchemeGroupVersion.String(), Kind: "PodSecurityConfiguration"},
		Defaults: podsecurityv1.PodSecurityDefaults{Enforce: c.podSecurity, Warn: c.podSecurity},
		// Rejecting the kubelet's mirror pod would not stop a static pod, only hide it.
		Exemptions: podsecurityv1.PodSecurityExemptions{Namespaces: []string{metav1.NamespaceSystem}, Usernames: []string{c.kubelet}},
	})
	if err != nil {
		return nil, fmt.Errorf("configure %s: %w", plugin, err)
	}
	return bytes.NewReader(data), nil
}
