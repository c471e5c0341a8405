package podadmit

// A rule describes how admission treats a field.
type rule struct {
	whole       bool // nested fields need no rules of their own
	unsupported bool // a pod that sets the field is rejected
	ignored     bool // the field is not meant for the kubelet
}

// yes marks a supported field whose nested fields have their own rules.
var yes = rule{}

// all marks a field that is supported together with all nested fields.
var all = rule{whole: true}

// ignored marks a field that belongs to the scheduler, the API server or a controller. The upstream
// kubelet ignores it too.
var ignored = rule{whole: true, ignored: true}

// no marks an unsupported field.
var no = rule{whole: true, unsupported: true}

// windows marks a field that has no effect on Linux. Upstream accepts it, so that one spec can
// serve both operating systems.
var windows = rule{whole: true}

// fields contains the rule for every field of a pod spec. A test checks that none is missing, and a
// field added by a later API version is rejected until it gets a rule. Fields of all kinds of
// containers are listed under "container", those of lifecycle hooks under "hook".
var fields = map[string]rule{
	"volumes":             {whole: true}, // checked by package podvolumes
	"initContainers":      yes,
	"containers":          yes,
	"ephemeralContainers": yes,
	"ephemeralContainers.targetContainerName": yes,
	"restartPolicy":                            yes,
	"terminationGracePeriodSeconds":            yes,
	"activeDeadlineSeconds":                    all,
	"dnsPolicy":                                yes,
	"nodeSelector":                             yes,
	"serviceAccountName":                       yes,
	"serviceAccount":                           ignored, // deprecated alias of serviceAccountName
	"automountServiceAccountToken":             ignored, // an admission plugin adds the volume
	"nodeName":                                 yes,
	"hostNetwork":                              yes,
	"hostPID":                                  yes,
	"hostIPC":                                  yes,
	"shareProcessNamespace":                    yes,
	"securityContext":                          yes,
	"securityContext.seLinuxOptions":           all,
	"securityContext.windowsOptions":           windows,
	"securityContext.runAsUser":                yes,
	"securityContext.runAsGroup":               yes,
	"securityContext.runAsNonRoot":             yes,
	"securityContext.supplementalGroups":       yes,
	"securityContext.supplementalGroupsPolicy": yes,
	"securityContext.fsGroup":                  yes,
	"securityContext.sysctls":                  all,
	"securityContext.fsGroupChangePolicy":      yes,
	"securityContext.seccompProfile":           all,
	"securityContext.appArmorProfile":          all,
	"securityContext.seLinuxChangePolicy":      yes,
	"imagePullSecrets":                         all,
	"hostname":                                 yes,
	"subdomain":                                yes,
	"affinity":                                 yes,
	"affinity.nodeAffinity":                    all,
	"affinity.podAffinity":                     ignored,
	"affinity.podAntiAffinity":                 ignored,
	"schedulerName":                            ignored,
	"tolerations":                              all,
	"hostAliases":                              all,
	"priorityClassName":                        ignored, // an admission plugin sets priority from it
	"priority":                                 yes,
	"dnsConfig":                                all,
	"readinessGates":                           all,
	"runtimeClassName":                         yes,
	"enableServiceLinks":                       yes,
	"preemptionPolicy":                         ignored,
	"overhead":                                 yes,
	"topologySpreadConstraints":                ignored,
	"setHostnameAsFQDN":                        yes,
	"os":                                       all,
	"hostUsers":                                yes,
	"schedulingGates":                          ignored,
	"resourceClaims":                           all,
	"resources":                                yes,
	"resources.limits":                         yes,
	"resources.requests":                       yes,
	"resources.claims":                         no, // the API rejects it too
	"hostnameOverride":                         yes,
	"schedulingGroup":                          ignored,
	"evictionResponders":                       ignored,

	"container.name":                                     yes,
	"container.image":                                    yes,
	"container.command":                                  yes,
	"container.args":                                     yes,
	"container.workingDir":                               yes,
	"container.ports":                                    yes,
	"container.ports.name":                               yes,
	"container.ports.hostPort":                           yes,
	"container.ports.containerPort":                      yes,
	"container.ports.protocol":                           yes,
	"container.ports.hostIP":                             yes,
	"container.envFrom":                                  yes,
	"container.envFrom.prefix":                           yes,
	"container.envFrom.configMapRef":                     all,
	"container.envFrom.secretRef":                        all,
	"container.env":                                      yes,
	"container.env.name":                                 yes,
	"container.env.value":                                yes,
	"container.env.valueFrom":                            yes,
	"container.env.valueFrom.fieldRef":                   all,
	"container.env.valueFrom.resourceFieldRef":           all,
	"container.env.valueFrom.configMapKeyRef":            all,
	"container.env.valueFrom.secretKeyRef":               all,
	"container.env.valueFrom.fileKeyRef":                 all,
	"container.resources":                                yes,
	"container.resources.limits":                         yes,
	"container.resources.requests":                       yes,
	"container.resources.claims":                         all,
	"container.resizePolicy":                             yes,
	"container.resizePolicy.resourceName":                yes,
	"container.resizePolicy.restartPolicy":               yes,
	"container.restartPolicy":                            yes,
	"container.restartPolicyRules":                       yes,
	"container.restartPolicyRules.action":                yes,
	"container.restartPolicyRules.exitCodes":             all,
	"container.volumeMounts":                             yes,
	"container.volumeMounts.name":                        yes,
	"container.volumeMounts.readOnly":                    yes,
	"container.volumeMounts.recursiveReadOnly":           yes,
	"container.volumeMounts.mountPath":                   yes,
	"container.volumeMounts.subPath":                     yes,
	"container.volumeMounts.mountPropagation":            yes,
	"container.volumeMounts.subPathExpr":                 yes,
	"container.volumeMounts.bindMountOptions":            no,
	"container.volumeDevices":                            all,
	"container.livenessProbe":                            all,
	"container.readinessProbe":                           all,
	"container.startupProbe":                             all,
	"container.lifecycle":                                yes,
	"container.lifecycle.postStart":                      yes,
	"container.lifecycle.preStop":                        yes,
	"container.lifecycle.stopSignal":                     yes,
	"container.terminationMessagePath":                   yes,
	"container.terminationMessagePolicy":                 yes,
	"container.imagePullPolicy":                          yes,
	"container.securityContext":                          yes,
	"container.securityContext.capabilities":             all,
	"container.securityContext.privileged":               yes,
	"container.securityContext.seLinuxOptions":           all,
	"container.securityContext.windowsOptions":           windows,
	"container.securityContext.runAsUser":                yes,
	"container.securityContext.runAsGroup":               yes,
	"container.securityContext.runAsNonRoot":             yes,
	"container.securityContext.readOnlyRootFilesystem":   yes,
	"container.securityContext.allowPrivilegeEscalation": yes,
	"container.securityContext.procMount":                yes,
	"container.securityContext.seccompProfile":           all,
	"container.securityContext.appArmorProfile":          all,
	"container.stdin":                                    yes,
	"container.stdinOnce":                                yes,
	"container.tty":                                      yes,

	"hook.exec":                all,
	"hook.httpGet":             yes,
	"hook.httpGet.path":        yes,
	"hook.httpGet.port":        yes,
	"hook.httpGet.host":        yes,
	"hook.httpGet.scheme":      yes,
	"hook.httpGet.httpHeaders": all,
	"hook.httpGet.protocol":    yes,
	"hook.tcpSocket":           all, // accepted, but fails when run, as upstream
	"hook.sleep":               all,
}
