//go:build full

package differential

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A feature is something that a generated pod has by chance, in one of its variants.
type feature struct {
	name     string
	chance   float64
	excludes []string // earlier features with which it is invalid, or its result depends on timing
	variants []variant
}

// A variant is a part of a spec, and the steps that suit it.
type variant struct {
	spec  string
	steps []step
}

// specs returns variants without steps.
func specs(all ...string) []variant { return withSteps(nil, all...) }

// withSteps returns variants that share their steps.
func withSteps(steps []step, all ...string) []variant {
	var variants []variant
	for _, spec := range all {
		variants = append(variants, variant{spec, steps})
	}
	return variants
}

// eachStep returns variants that share their spec.
func eachStep(spec string, steps ...step) []variant {
	var variants []variant
	for _, st := range steps {
		variants = append(variants, variant{spec, []step{st}})
	}
	return variants
}

// generate returns a scenario that depends only on its arguments.
func generate(seed uint64, number int) scenario {
	random := rand.New(rand.NewPCG(seed, uint64(number)))
	sc := scenario{name: fmt.Sprint("pod-", number)}
	var chosen []string
	var steps []step
	for _, f := range features() {
		isExcluded := slices.ContainsFunc(f.excludes, func(name string) bool { return slices.Contains(chosen, name) })
		if random.Float64() >= f.chance || isExcluded {
			continue
		}
		v := f.variants[random.IntN(len(f.variants))]
		chosen = append(chosen, f.name)
		steps = append(steps, v.steps...)
		if v.spec != "" {
			sc.specs = append(sc.specs, v.spec)
		}
	}

	sc.isStatic = slices.Contains(chosen, "static")
	random.Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] })
	sc.steps = steps[:min(len(steps), 1+random.IntN(3))]

	if all := disruptions(chosen); random.Float64() < .7 {
		kind := all[random.IntN(len(all))]
		v := kind[random.IntN(len(kind))]
		if v.spec != "" {
			sc.specs = append(sc.specs, v.spec)
		}
		sc.steps = slices.Insert(sc.steps, random.IntN(len(sc.steps)+1), v.steps...)
	}
	return sc
}

// disruptions returns the kinds of outages and losses that suit a pod with these features. A pod has at most one, because
// each further sequence of outages needs a batch of its own.
func disruptions(chosen []string) [][]variant {
	has := func(names ...string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return slices.Contains(chosen, name) })
	}
	all := [][]variant{
		eachStep("", restart, restart.meanwhile(exit("main", 0)), restart.meanwhile(exit("main", 1))),
		eachStep("", switchKubelet),
	}
	outages := []step{restart, switchKubelet}
	// In a new sandbox, upstream starts a container again that its own policy has ended, and the API rejects each status.
	// It gives a pod with the policy Never no new sandbox, and then waits for ever for a container that a rule restarts.
	if !has("rules") || !has("second container", "policy") {
		all = append(all, eachStep("", reboot, reboot, reboot, switchKubelet.then(reboot)))
		outages = append(outages, reboot)
	}
	if has("resizable") {
		// Upstream cannot lower a memory limit while the runtime has an earlier run of the container.
		for _, resize := range []step{
			resizeMain("{limits: {cpu: 700m, memory: 96Mi}}").until(`\[main\]\.resources\.limits\.cpu: 700m`),
			resizeMain("{requests: {memory: 12Mi}, limits: {cpu: 400m}}").until(`\[main\]\.resources\.limits\.cpu: 400m`),
		} {
			var variants []variant
			for _, st := range outages {
				variants = append(variants, eachStep("", st.meanwhile(resize))...)
			}
			all = append(all, variants)
		}
	}
	if has("policy", "rules") { // the pod may not get a second sandbox
		return all
	}

	// losing gives fields to "main", or to a first init container.
	losing := func(fields string, steps func(container string) (step, step)) (all []variant) {
		for _, place := range [][2]string{{"main", inMain(fields)}, {"setup", setup(fields)}} {
			afterReboot, afterKill := steps(place[0])
			all = append(all, eachStep(place[1], afterReboot, afterKill)...)
		}
		return all
	}
	if !has("image", "new image") {
		all = append(all, losing(ownImage, withoutImage))
	}
	if !has("static", "variables of objects", "config", "sub path") {
		all = append(all, losing(fromSecret, withoutSecret))
	}
	return all
}

// features are applied in order. A merge puts a new init container before the others.
func features() []feature {
	return slices.Concat(lifecycleFeatures(), processFeatures(), volumeFeatures(), actionFeatures())
}

func lifecycleFeatures() []feature {
	initContainer := func(name, plan string) string {
		return fmt.Sprintf("initContainers: [{name: %s, env: [{name: PLAN, value: %q}]}]", name, plan)
	}
	rule := func(action, codes string) string {
		return inMain("restartPolicy: Never, restartPolicyRules: [{action: " + action + ", exitCodes: " + codes + "}]")
	}
	httpProbe := "{httpGet: {path: /ready, port: web}, periodSeconds: 2, timeoutSeconds: 60}"
	return []feature{
		{"static", .1, nil, specs("")},
		{"policy", .45, nil, specs("restartPolicy: Never", "restartPolicy: OnFailure")},
		{"second container", .3, nil, withSteps([]step{exit("aux", 1)}, "containers: [{name: aux}]")},
		{"late init container", .1, nil, specs(initContainer("late", "0"))},
		{"sidecar", .35, nil, withSteps([]step{exit("side", 0)}, sidecar, "initContainers: [{name: side, restartPolicy: Always, startupProbe: "+aliveSideProbe+"}]")},
		{"init container", .35, nil, specs(initContainer("init", "0"), initContainer("init", "0"), initContainer("init", "1 0"), initContainer("init", "0 42 0"))},
		{"crash", .15, []string{"policy"}, specs(setting("PLAN", "1 stay"), setting("PLAN", "0 255 stay"))},
		{"rules", .2, []string{"crash"}, withSteps([]step{exit("main", 42)},
			rule("Restart", "{operator: In, values: [42]}"), rule("Restart", "{operator: NotIn, values: [0, 1]}"), rule("RestartAllContainers", "{operator: In, values: [42]}"))},
		{"stop", .4, nil, specs(setting("ON_TERM", "1"), setting("ON_TERM", "143"))},
		{"slow stop", .1, []string{"stop"}, specs("terminationGracePeriodSeconds: 8, " + setting("ON_TERM", "ignore"))},
		{"message", .3, nil, specs(setting("MESSAGE", "short"), setting("MESSAGE", "long"), setting("MESSAGE", "log"), setting("MESSAGE", "wide"))},
		{"message from the log", .3, nil, specs(inMain("terminationMessagePolicy: FallbackToLogsOnError"))},
		{"readiness", .3, nil, withSteps([]step{removeFile("ready")},
			inMain("readinessProbe: "+readyProbe), inMain("readinessProbe: "+httpProbe+", ports: [{name: web, containerPort: 8080}], env: [{name: SERVE, value: x}]"))},
		// After a failed probe, upstream can stop the sandbox of a container that a rule restarts, and start neither again.
		{"liveness", .25, []string{"rules"}, withSteps([]step{removeFile("main.alive")}, inMain("livenessProbe: "+aliveProbe))},
		{"postStart", .2, []string{"crash"}, specs(inMain("lifecycle: {"+hook("postStart", "true")+"}"), inMain("lifecycle: {postStart: {sleep: {seconds: 1}}}"))},
		{"preStop", .25, []string{"slow stop", "rules"}, specs(
			inMain("lifecycle: {"+hook("preStop", "true")+"}"), inMain("lifecycle: {"+hook("preStop", "exit 3")+"}"), inMain("lifecycle: {preStop: {sleep: {seconds: 1}}}"))},
	}
}

const aliveSideProbe = "{exec: {command: [cat, /host/side.alive]}, periodSeconds: 2, timeoutSeconds: 60, failureThreshold: 99}"

func processFeatures() []feature {
	image := func(tag string) string { return inMain(`image: "` + workloadImage + tag + `"`) }
	return []feature{
		{"image", .25, nil, specs(image("uid"), image("named"), image("signal"), inMain("workingDir: /made/here"))},
		{"resizable", .35, []string{"static", "second container"}, withSteps([]step{
			resizeMain("{requests: {cpu: 30m}}").until(`\[main\]\.resources\.requests\.cpu: 30m`),
			resizeMain("{limits: {memory: 96Mi}}").until(`\[main\]\.resources\.limits\.memory: 96Mi`),
		}, inMain(burstable))},
		{"resources", .3, []string{"resizable"}, specs(
			inMain(burstable), inMain("resources: {requests: {cpu: 15500u, memory: 20M}}"), inMain("resources: {limits: {memory: 100M}}"))},
		{"pod resources", .08, []string{"static", "resizable"}, specs("resources: {limits: {memory: 500Mi}}", "resources: {requests: {memory: 300Mi}, limits: {memory: 600Mi}}")},
		{"pod security", .4, nil, specs(
			"securityContext: {fsGroup: 2000}", "securityContext: {fsGroup: 2000, runAsUser: 1000, fsGroupChangePolicy: OnRootMismatch}",
			"securityContext: {runAsUser: 4321, runAsGroup: 3000, supplementalGroups: [7, 2000]}",
			"securityContext: {runAsUser: 1000, supplementalGroupsPolicy: Strict}", "securityContext: {seccompProfile: {type: RuntimeDefault}}")},
		{"container security", .3, nil, specs(
			inMain("securityContext: {runAsUser: 0, runAsGroup: 50}"), inMain("securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false}"),
			inMain("securityContext: {capabilities: {drop: [ALL], add: [CHOWN]}}"), inMain("securityContext: {capabilities: {drop: [net_raw]}}"))},
		{"host name", .3, nil, specs(
			"hostname: host", "subdomain: sub", "hostname: host, subdomain: sub, setHostnameAsFQDN: true", "hostnameOverride: other.example.test",
			`hostAliases: [{ip: 192.0.2.7, hostnames: [a.test, b]}, {ip: "2001:db8::1", hostnames: [six]}]`)},
		{"DNS", .3, nil, specs(
			"dnsPolicy: Default", "dnsPolicy: None, dnsConfig: {nameservers: [192.0.2.1]}", "dnsConfig: {searches: [x.test, home.test, dot.test.]}",
			`dnsConfig: {nameservers: [192.0.2.1], options: [{name: ndots, value: "2"}, {name: rotate}]}`, "enableServiceLinks: false")},
		{"namespaces", .2, []string{"host name", "readiness"}, specs("hostNetwork: true", "hostNetwork: true, dnsPolicy: ClusterFirstWithHostNet")},
		{"variables", .3, nil, specs(
			inMain(`args: [$(A), $$(B), $(NONE), ""], env: [{name: A, value: "1"}, {name: B, value: "$(A)-$$(A)-$(C)-$(A-$()$"}, {name: C, value: $(KUBERNETES_SERVICE_PORT)}, {name: "odd name!"}]`),
			inMain(`env: [{name: F1, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}, {name: F2, valueFrom: {fieldRef: {fieldPath: "metadata.labels['app']"}}},
				{name: F3, valueFrom: {fieldRef: {fieldPath: status.podIPs}}}, {name: F4, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}]`),
			inMain(`env: [{name: R1, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 1m}}}, {name: R2, valueFrom: {resourceFieldRef: {resource: limits.memory}}},
				{name: R3, valueFrom: {resourceFieldRef: {resource: requests.memory, divisor: 1Mi}}}]`))},
		{"variables of objects", .2, []string{"static"}, specs(
			inMain("envFrom: [{configMapRef: {name: NAME}}]"), inMain("envFrom: [{secretRef: {name: NAME}, prefix: P_}, {configMapRef: {name: absent, optional: true}}]"),
			inMain("env: [{name: K, valueFrom: {secretKeyRef: {name: NAME, key: 1st}}}, {name: L, valueFrom: {configMapKeyRef: {name: NAME, key: none, optional: true}}}]"))},
	}
}

func volumeFeatures() []feature {
	// A change reaches a volume only while "main" runs, which a second container does not ensure.
	update := []step{putObjects("", 2).until(`/v/\w+/.*value 2|\[main\]\.state\.terminated`)}
	relabel := []step{patch("{metadata: {labels: {app: two}}}").until(`/v/\w+/.*app="two"|\[main\]\.state\.terminated`)}
	const items = "items: [{key: key, path: deep/er/key, mode: 0400}, {key: 1st, path: first}]"
	return []feature{
		{"config", .3, []string{"static", "variables of objects"}, withSteps(update,
			volume("config", "configMap: {name: NAME}", ""), volume("config", "configMap: {name: NAME, "+items+"}", ""),
			volume("config", "secret: {secretName: NAME, defaultMode: 0600}", ""), volume("config", "secret: {secretName: NAME, "+items+"}", "readOnly: true"))},
		{"sub path", .1, []string{"static", "config"}, specs(volume("part", "configMap: {name: NAME}", "subPath: key"), volume("part", "secret: {secretName: NAME, "+items+"}", "subPath: deep"))},
		{"projected", .2, []string{"static"}, withSteps(relabel, "serviceAccountName: default, "+volume("projected",
			"projected: {sources: [{downwardAPI: {items: "+downwardItems+"}}, {serviceAccountToken: {path: token, audience: test}}]}", ""))},
		{"downward", .15, []string{"static", "projected"}, withSteps(relabel, volume("downward", "downwardAPI: {items: "+downwardItems+"}", ""))},
		{"token", .15, []string{"static"}, specs("automountServiceAccountToken: true")},
		{"scratch", .3, nil, withSteps([]step{fill("/v/scratch/filled")},
			volume("scratch", "emptyDir: {}", ""), volume("scratch", "emptyDir: {sizeLimit: 1Gi}", ""),
			volume("scratch", "emptyDir: {medium: Memory, sizeLimit: 8Mi}", ""), volume("scratch", "emptyDir: {}", "subPath: a/b"))},
	}
}

func actionFeatures() []feature {
	debug := `{spec: {ephemeralContainers: [{name: debug, image: "` + workloadImage + `1", args: [debug], volumeMounts: [{name: host, mountPath: /host}]}]}}`
	return []feature{
		{"exit", 1, nil, eachStep("", exit("main", 0), exit("main", 1))},
		{"sandbox", .4, []string{"policy", "rules"}, eachStep("", killSandbox)},
		{"new image", .25, []string{"static", "policy", "rules"}, eachStep("", setImage("2"))},
		{"debug", .2, []string{"static", "sandbox", "rules"}, eachStep("", patch(debug, "ephemeralcontainers"))},
		{"deadline", .1, []string{"static"}, eachStep("", patch("{spec: {activeDeadlineSeconds: 1}}").until("DeadlineExceeded"))},
	}
}

// TestGeneratedPodsAreValid keeps a rare combination of features from failing only under some seed.
func TestGeneratedPodsAreValid(t *testing.T) {
	parser := manifest.New()
	for number := range 1000 {
		sc := generate(1, number)
		pod, err := sc.pod("/host")
		testkit.Must(t, err)
		data, err := json.Marshal(pod)
		testkit.Must(t, err)
		if problems := parser.Parse("", data).Problems; len(problems) > 0 {
			t.Fatalf("%q: %v", sc.specs, problems)
		}
	}
}
