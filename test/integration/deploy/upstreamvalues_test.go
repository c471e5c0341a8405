//go:build full

package deploy

import (
	"strings"
	"testing"
)

// TestEveryUpstreamValueIsKnown checks that a chart has each value that upstream's templates read.
// TestNoValueIsIgnored shows that those have an effect. The lists leave out the switches that TestValues shows to
// be rejected (addonResizer, rbac.pspEnabled and enableWindows), and the values that apply only with one of those.
func TestEveryUpstreamValueIsKnown(t *testing.T) {
	for chart, paths := range map[string]string{
		// Upstream's chart in August 2026, which followed 3.13.1.
		metricsServer: `affinity apiService.annotations apiService.caBundle apiService.create apiService.insecureSkipTLSVerify args
			commonLabels containerPort defaultArgs deploymentAnnotations dnsConfig extraVolumeMounts extraVolumes fullnameOverride
			hostNetwork.enabled hostUsers image.pullPolicy image.repository image.tag imagePullSecrets livenessProbe metrics.enabled
			nameOverride namespaceOverride nodeSelector podAnnotations podDisruptionBudget.enabled podDisruptionBudget.maxUnavailable
			podDisruptionBudget.minAvailable podDisruptionBudget.unhealthyPodEvictionPolicy podLabels podSecurityContext
			priorityClassName rbac.create readinessProbe replicas resources revisionHistoryLimit schedulerName securityContext
			service.annotations service.labels service.port service.type serviceAccount.annotations serviceAccount.create
			serviceAccount.name serviceAccount.secrets serviceMonitor.additionalLabels serviceMonitor.enabled serviceMonitor.interval
			serviceMonitor.metricRelabelings serviceMonitor.relabelings serviceMonitor.scrapeTimeout
			tls.certManager.addInjectorAnnotations tls.certManager.annotations tls.certManager.duration
			tls.certManager.existingIssuer.enabled tls.certManager.existingIssuer.group tls.certManager.existingIssuer.kind
			tls.certManager.existingIssuer.name tls.certManager.labels tls.certManager.renewBefore tls.clusterDomain
			tls.existingSecret.lookup tls.existingSecret.name tls.helm.certDurationDays tls.helm.lookup tls.type tmpVolume tolerations
			topologySpreadConstraints updateStrategy`,
		// Upstream's charts in January 2027, which followed 2.9.0.
		nodeCleanup: `additionalArgs affinity csiDrivers fullnameOverride image imagePullPolicy imagePullSecrets metrics.path metrics.port
			nameOverride nodeSelector podAnnotations podLabels podSecurityContext priorityClassName pvcDeletionDelay rbac.create
			removeProvisionerFinalizer resources securityContext serviceAccount.create serviceAccount.name serviceMonitor.additionalLabels
			serviceMonitor.enabled serviceMonitor.interval serviceMonitor.namespace serviceMonitor.relabelings stalePVDiscoveryInterval
			storageClassNames tolerations`,
		"local-static-provisioner": `additionalArgs additionalVolumeMounts additionalVolumes affinity classes fullnameOverride hostPID image
			imagePullPolicy imagePullSecrets initContainers kubeConfigEnv labelsForPV livenessProbe minResyncPeriod mountDevVolume
			nameOverride nodeLabels nodeSelector podAnnotations podLabels priorityClassName privileged provisionerNotReadyNodeTaintKey
			rbac.create rbac.extraRules readinessProbe removeNodeNotReadyTaint resources securityContext serviceAccount.create
			serviceAccount.name serviceMonitor.additionalLabels serviceMonitor.enabled serviceMonitor.interval serviceMonitor.namespace
			serviceMonitor.relabelings setPVOwnerRef startupProbe tolerations updateStrategy useJobForCleaning useNodeNameOnly`,
	} {
		values := readValues(t, charts+chart+"/values.yaml")
		for path := range strings.FieldsSeq(paths) {
			if !hasValue(values, path) {
				t.Errorf("%s has no value %s", chart, path)
			}
		}
	}
}

func hasValue(values map[string]any, path string) bool {
	key, rest, isNested := strings.Cut(path, ".")
	value, ok := values[key]
	if !isNested {
		return ok
	}
	children, _ := value.(map[string]any)
	return hasValue(children, rest)
}
