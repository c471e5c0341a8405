//go:build full

package differential

import (
	"fmt"
	"slices"
)

// Parts of specs.
const (
	sidecar       = "initContainers: [{name: side, restartPolicy: Always}]"
	fromSecret    = "envFrom: [{secretRef: {name: NAME}}]"
	burstable     = "resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {cpu: 500m, memory: 64Mi}}"
	readyProbe    = "{exec: {command: [cat, /host/ready]}, periodSeconds: 2, timeoutSeconds: 60}"
	aliveProbe    = "{exec: {command: [cat, /host/main.alive]}, periodSeconds: 2, timeoutSeconds: 60, initialDelaySeconds: 2, failureThreshold: 3}"
	downwardItems = `[{path: labels, fieldRef: {fieldPath: metadata.labels}}, {path: meta/note, mode: 0440, fieldRef: {fieldPath: "metadata.annotations['note']"}},
		{path: limit, resourceFieldRef: {containerName: main, resource: limits.memory}}]`
)

// inMain returns a spec with these fields of the container "main".
func inMain(fields string) string { return "containers: [{name: main, " + fields + "}]" }

// setup returns a spec with these fields of the init container "setup", which succeeds.
func setup(fields string) string {
	return `initContainers: [{name: setup, env: [{name: PLAN, value: "0"}], ` + fields + "}]"
}

// setting returns a spec with one variable of the container "main".
func setting(name, value string) string {
	return inMain(fmt.Sprintf("env: [{name: %s, value: %q}]", name, value))
}

// volume returns a spec with a volume that "main" mounts at /v/NAME.
func volume(name, source, mountFields string) string {
	return fmt.Sprintf("volumes: [{name: %[1]s, %[2]s}], ", name, source) + inMain(fmt.Sprintf("volumeMounts: [{name: %[1]s, mountPath: /v/%[1]s, %[2]s}]", name, mountFields))
}

// hook returns a hook that writes to the journal, and then runs a command.
func hook(name, command string) string {
	return fmt.Sprintf(`%[1]s: {exec: {command: [sh, -c, "echo %[1]s runs >>/host/journal; %[2]s"]}}`, name, command)
}

// fixedScenarios are differences that Holdfast once had, and combinations that the generator does not draw.
func fixedScenarios() []scenario { return slices.Concat(podScenarios(), outageScenarios()) }

func podScenarios() []scenario {
	slowHook := "lifecycle: {" + hook("postStart", "sleep 15; : >/tmp/warm") + "}"
	const warmProbe = "{exec: {command: [cat, /tmp/warm]}, periodSeconds: 2, timeoutSeconds: 60}"
	const configError = `waiting\.reason: CreateContainerConfigError`
	return []scenario{
		{name: "plain", specs: []string{"automountServiceAccountToken: true"}},
		{name: "static", isStatic: true, steps: []step{exit("main", 1)}},

		// Probes and hooks.
		{name: "slow-hook-liveness", specs: []string{inMain(slowHook + ", livenessProbe: " + warmProbe)}},
		{name: "slow-hook-startup", specs: []string{"restartPolicy: Never", inMain(slowHook + ", startupProbe: " + warmProbe)}},
		{name: "slow-start", specs: []string{"terminationGracePeriodSeconds: 10", inMain(`command: [sh, -c, "sleep 3; : >/tmp/warm; exec workload $0"],
			startupProbe: {exec: {command: [cat, /tmp/warm]}, periodSeconds: 30, timeoutSeconds: 60, failureThreshold: 1}`)}},
		{name: "probe-variable", specs: []string{inMain(`env: [{name: A, value: "1"}, {name: A, value: "2"}], readinessProbe: {exec: {command: [test, $(A), =, "2"]}, timeoutSeconds: 60}`)}},
		{name: "liveness-on-failure", specs: []string{"restartPolicy: OnFailure", setting("ON_TERM", "1"), inMain("livenessProbe: " + aliveProbe)}, steps: []step{removeFile("main.alive")}},
		{
			name:  "unready-while-stopping",
			specs: []string{setting("ON_TERM", "ignore"), inMain("startupProbe: " + readyProbe + ", readinessProbe: " + readyProbe)},
			steps: []step{terminate.stuckAt(`journal\[main\].*TERM`), removeFile("ready").stuckAt(`conditions\[Ready\]\.status: False`), exit("main", 0)},
		},

		// Restarts and stops.
		{name: "sidecar-count", specs: []string{sidecar, `initContainers: [{name: init, env: [{name: PLAN, value: "0"}]}]`}, steps: []step{exit("side", 1), killSandbox}},
		{
			name:  "restart-all",
			specs: []string{"initContainers: [{name: side, restartPolicy: Always, restartPolicyRules: [{action: RestartAllContainers, exitCodes: {operator: In, values: [42]}}]}]"},
			steps: []step{exit("side", 42)},
		},
		{name: "job-with-sidecar", specs: []string{"restartPolicy: Never", sidecar}, steps: []step{exit("main", 0)}, stopsInOrder: true},
		{name: "sidecars-stop-last", specs: []string{sidecar, "initContainers: [{name: side2, restartPolicy: Always}]"}, stopsInOrder: true},
		{
			name:  "long-last-line",
			specs: []string{"restartPolicy: Never", setting("PLAN", "1"), setting("MESSAGE", "wide"), inMain("terminationMessagePolicy: FallbackToLogsOnError")},
		},
		{name: "unknown-image", specs: []string{inMain(`image: "` + workloadImage + `absent", imagePullPolicy: Never`)}, stuck: "ErrImageNeverPull", steps: []step{setImage("1")}},

		// Variables.
		{name: "late-secret", specs: []string{inMain("envFrom: [{secretRef: {name: NAME-late}}]")}, stuck: configError, steps: []step{putObjects("-late", 1).untilEvent("Started")}},
		{name: "old-field-path", specs: []string{inMain("env: [{name: HOST, valueFrom: {fieldRef: {fieldPath: spec.host}}}]")}},
		{name: "pod-limit", specs: []string{
			"resources: {limits: {memory: 200Mi, cpu: 1}, requests: {cpu: 10m}}", volume("downward", "downwardAPI: {items: "+downwardItems+"}", ""),
			inMain("env: [{name: LIMIT, valueFrom: {resourceFieldRef: {resource: limits.memory}}}]"),
		}},

		// Volumes.
		{name: "unused-volume", specs: []string{"volumes: [{name: unused, secret: {secretName: absent}}], imagePullSecrets: [{name: absent}]"}},
		{name: "empty-projection", specs: []string{volume("projected", "projected: {sources: [{}]}", "")}},
		{name: "missing-sub-path", specs: []string{volume("missing", "configMap: {name: absent, optional: true}", "subPath: key")}},
		{
			name: "empty-sub-path", specs: []string{volume("scratch", "emptyDir: {}", "subPathExpr: $(TENANT)"), setting("TENANT", "")},
			stuck: configError, steps: []step{patch("{spec: {activeDeadlineSeconds: 1}}")},
		},
		{
			name: "config-removed", specs: []string{volume("config", "configMap: {name: NAME}", "")},
			steps: []step{deleteConfigMap.untilEvent("FailedMount"), putObjects("", 2).until("value 2")},
		},

		// Resources.
		{name: "unlisted-resource", specs: []string{inMain("resources: {limits: {example.com/licence: 1}}")}},
		{name: "pod-request-with-init", specs: []string{"resources: {limits: {memory: 500Mi}}", `initContainers: [{name: init, env: [{name: PLAN, value: "0"}]}]`}},
		{name: "too-large", specs: []string{inMain("resources: {requests: {memory: 9Ti}}")}},
		{
			name: "layer-limit", specs: []string{setting("ON_TERM", "1"), inMain("resources: {limits: {ephemeral-storage: 2Mi}}")},
			steps: []step{fill("/tmp/filled").until("^status.reason: Evicted")},
		},
	}
}

func outageScenarios() []scenario {
	probed := []string{
		sidecar, setup(""), volume("config", "secret: {secretName: NAME}", ""), volume("scratch", "emptyDir: {medium: Memory, sizeLimit: 8Mi}", "subPath: a"),
		inMain("startupProbe: " + readyProbe + ", readinessProbe: " + readyProbe + ", livenessProbe: " + aliveProbe),
	}
	update := putObjects("", 2).until("/v/config/.*value 2")
	grow := resizeMain("{requests: {memory: 24Mi}, limits: {memory: 96Mi}}").until(`\[main\]\.resources\.limits\.memory: 96Mi`)
	initWithoutSecret, initWithoutSecretAfterKill := withoutSecret("setup")
	initWithoutImage, initWithoutImageAfterKill := withoutImage("setup")
	mainWithoutSecret, _ := withoutSecret("main")
	mainWithoutImage, _ := withoutImage("main")
	return []scenario{
		{name: "restart", specs: probed, steps: []step{exit("main", 1), restart, update}},
		{name: "restart-static", isStatic: true, steps: []step{restart}},
		{name: "restart-exit", specs: []string{"restartPolicy: OnFailure", sidecar}, steps: []step{restart.meanwhile(exit("main", 0))}},
		{name: "restart-resize", specs: []string{inMain(burstable)}, steps: []step{restart.meanwhile(grow)}},

		{name: "switch", specs: probed, steps: []step{exit("main", 1), switchKubelet, update, exit("main", 1)}},
		{name: "switch-group", specs: []string{"securityContext: {fsGroup: 2000}", volume("config", "secret: {secretName: NAME, defaultMode: 0400}", "")}, steps: []step{switchKubelet}},
		{name: "switch-message", specs: []string{setting("MESSAGE", "short")}, steps: []step{switchKubelet, exit("main", 1)}},
		{name: "switch-pod-limit", specs: []string{"resources: {limits: {memory: 500Mi}}"}, steps: []step{switchKubelet}},
		{name: "switch-static", isStatic: true, steps: []step{switchKubelet}},
		{name: "switch-resize", specs: []string{inMain(burstable)}, steps: []step{switchKubelet.meanwhile(grow)}},

		{name: "reboot", specs: probed, steps: []step{fill("/v/scratch/filled"), reboot, update}},
		{name: "reboot-static", isStatic: true, specs: []string{setup("")}, steps: []step{reboot}},
		{name: "reboot-never", specs: []string{"restartPolicy: Never", sidecar}, steps: []step{reboot}},
		{name: "reboot-on-failure", specs: []string{"restartPolicy: OnFailure", setup(""), "containers: [{name: aux}]"}, steps: []step{exit("aux", 0), reboot}},
		{name: "reboot-finished", specs: []string{"restartPolicy: OnFailure", setting("PLAN", "0")}, steps: []step{reboot}},
		{name: "reboot-resize", specs: []string{inMain(burstable)}, steps: []step{reboot.meanwhile(grow)}},

		{name: "restore", specs: probed, steps: []step{
			snapshotEtcd, exit("main", 1), update, removeFile("ready"), restoreEtcd.until("/v/config/.*value 1"),
		}},
		{name: "restore-static", isStatic: true, steps: []step{snapshotEtcd, exit("main", 1), restoreEtcd}},
		{name: "restore-finished", specs: []string{"restartPolicy: Never"}, steps: []step{snapshotEtcd, exit("main", 0), restoreEtcd}},

		// A container that has run cannot start in the second sandbox.
		{name: "reboot-init-without-secret", specs: []string{setup(fromSecret)}, steps: []step{initWithoutSecret}},
		{name: "reboot-init-without-image", specs: []string{setup(ownImage)}, steps: []step{initWithoutImage}},
		{name: "reboot-without-secret", specs: []string{inMain(fromSecret)}, steps: []step{mainWithoutSecret}},
		{name: "reboot-without-image", specs: []string{inMain(ownImage)}, steps: []step{mainWithoutImage}},
		{name: "sandbox-init-without-secret", specs: []string{setup(fromSecret)}, steps: []step{initWithoutSecretAfterKill}},
		{name: "sandbox-init-without-image", specs: []string{setup(ownImage)}, steps: []step{initWithoutImageAfterKill}},
	}
}
