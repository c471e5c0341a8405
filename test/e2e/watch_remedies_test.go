//go:build full

package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/faults/hang"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/gitserver"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestRemedies provokes the problems of workloads whose remedy is a command, and runs what status prints.
func TestRemedies(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	claim := func(name string) string {
		return fmt.Sprintf("---\n{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s, labels: {app.kubernetes.io/name: notes}}, "+
			"spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}\n", name)
	}
	notes := func(name string) string {
		return claim(name) + demoWorkload("Deployment", "notes", "", demoImage, "serve", "volumeMounts: [{name: d, mountPath: /d}]",
			"volumes: [{name: d, persistentVolumeClaim: {claimName: "+name+"}}]")
	}
	n.write("static.yaml", demoPod("static", "serve", "    envFrom: [{configMapRef: {name: settings}}]\n"))
	n.kubectl("create", "configmap", "settings", "--from-literal=A=1")
	n.kubectlIn(notes("old")+
		demoWorkload("Deployment", "hung", "", demoImage, "serve", "livenessProbe: {tcpSocket: {port: 1}, periodSeconds: 1}", "")+
		demoWorkload("Deployment", "loop", "", demoImage, "cat, /missing.conf", "", "")+
		demoWorkload("Deployment", "env", "", demoImage, "serve", "envFrom: [{configMapRef: {name: settings}}]", "")+
		demoWorkload("Job", "report", "backoffLimit: 0", demoImage, `exit, "3"`, "", "restartPolicy: Never")+`---
{apiVersion: batch/v1, kind: CronJob, metadata: {name: nightly}, spec: {schedule: "* * * * *", failedJobsHistoryLimit: 0, jobTemplate: {spec: {backoffLimit: 0,
  template: {spec: {restartPolicy: Never, containers: [{name: c, image: "`+demoImage+`", imagePullPolicy: Never, args: [cat, /missing.csv]}]}}}}}}
---
`+demoPod("once", `exit, "1"`, "  restartPolicy: Never\n"), "apply", "-f", "-")
	n.waitForRollouts("deployment/env", "deployment/notes")
	n.kubectlIn(`---
{apiVersion: apiregistration.k8s.io/v1, kind: APIService, metadata: {name: v1.gone.example.com}, spec: {group: gone.example.com, version: v1,
  groupPriorityMinimum: 100, versionPriority: 1, insecureSkipTLSVerify: true, service: {namespace: default, name: gone}}}`, "apply", "-f", "-")

	n.repair(health.JobFailed, "report")
	n.repair(health.PodFailed, "once")
	n.running("static-" + n.name)
	n.kubectl("patch", "configmap", "settings", "-p", `{"data": {"A": "2"}}`)
	n.repair(health.ConfigOutdated, "env")
	n.repair(health.ConfigOutdated, "static")

	n.kubectlIn(notes("new"), "apply", "-f", "-")
	n.repair(health.ClaimStartedEmpty, "new")
	volume := n.kubectl("get", "pvc", "new", "-o", "jsonpath={.spec.volumeName}")
	n.kubectl("delete", "pvc", "new", "--wait=false")
	n.followRemedy(health.ClaimDeleting, "new")
	if got := n.kubectl("get", "pv", volume, "-o", "jsonpath={.spec.persistentVolumeReclaimPolicy}"); got != "Retain" {
		t.Errorf("the volume of the deleted claim has the policy %s", got)
	}

	n.awaitOutput("status -o json", "its Job is gone")
	n.wantOutput(n.followRemedy(health.JobFailed, "nightly"), "open /missing.csv")
	n.wantOutput(n.followRemedy(health.CrashLoop, "loop"), "open /missing.conf")
	n.wantOutput(n.followRemedy(health.CrashLoop, "hung"), "Liveness probe failed")
	n.repair(health.APIServiceUnavailable, "v1.gone")
}

func TestRemedyOfOmittedFlag(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.flags = []string{"--manifest-dir", t.TempDir()}
	n.up()
	n.stopAgent()
	n.flags = nil
	n.up()
	n.repair(health.FlagOmitted, "")
}

// TestRemediesThatExplain provokes the problems whose remedy is to look closer. The command must show the cause.
func TestRemediesThatExplain(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	n.kubectlIn(demoWorkload("Deployment", "unready", "", demoImage, "serve", "readinessProbe: {tcpSocket: {port: 1}}", "")+
		demoWorkload("Deployment", "slow", "progressDeadlineSeconds: 1", demoImage, "serve", "startupProbe: {tcpSocket: {port: 1}, failureThreshold: 99}", "")+
		demoWorkload("Deployment", "rejected", "", demoImage, "serve", "", "serviceAccountName: absent")+
		demoWorkload("Deployment", "confined", "", demoImage, "serve", "securityContext: {seccompProfile: {type: Localhost, localhostProfile: absent.json}}", "")+
		demoWorkload("Deployment", "worker", "", demoImage, "serve", "", "")+
		demoWorkload("CronJob", "late", `schedule: "* * * * *", startingDeadlineSeconds: 0`, demoImage, "echo", "", "restartPolicy: Never")+`---
{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: worker},
  spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: worker},
  metrics: [{type: External, external: {metric: {name: queue}, target: {type: Value, value: "1"}}}]}}
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: small}, spec: {capacity: {storage: 512Ki}, accessModes: [ReadWriteOnce], hostPath: {path: `+t.TempDir()+`}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: large},
  spec: {storageClassName: "", volumeName: small, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
---
`+demoPod("held", "serve", ""), "apply", "-f", "-")
	n.kubectl("patch", "pod", "held", "-p", `{"metadata": {"finalizers": ["example.com/hold"]}}`)
	n.kubectl("delete", "pod", "held", "--now", "--wait=false")

	n.write("certificates.yaml", `---
{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: certificates.cert-manager.io}, spec: {group: cert-manager.io,
  scope: Namespaced, names: {plural: certificates, kind: Certificate}, versions: [{name: v1, served: true, storage: true, subresources: {status: {}},
  schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}
---
{apiVersion: cert-manager.io/v1, kind: Certificate, metadata: {name: denied}}
---
{apiVersion: cert-manager.io/v1, kind: Certificate, metadata: {name: old}}`)
	for name, status := range map[string]string{
		"denied": `{"conditions": [{"type": "Ready", "status": "False", "reason": "RateLimited", "lastTransitionTime": "2020-01-01T00:00:00Z"}]}`,
		"old":    `{"conditions": [{"type": "Ready", "status": "True"}], "renewalTime": "2020-01-01T00:00:00Z"}`,
	} {
		n.eventually("the controller sets the status", func() error {
			_, err := n.tryKubectl("", "patch", "certificates.cert-manager.io", name, "--subresource=status", "--type=merge", "-p", `{"status": `+status+"}")
			return err
		})
	}

	n.wantOutput(n.followRemedy(health.ResourceNotReady, "denied"), "RateLimited")
	n.wantOutput(n.followRemedy(health.RenewalOverdue, "old"), "Renewal Time")
	n.wantOutput(n.followRemedy(health.PodCreateFailed, "rejected"), "FailedCreate")
	n.wantOutput(n.followRemedy(health.RolloutStuck, "slow"), "ProgressDeadlineExceeded")
	n.wantOutput(n.followRemedy(health.PodNotReady, "unready"), "Readiness probe failed")
	n.wantOutput(n.followRemedy(health.PodStuckTerminating, "held"), "held")
	n.wantOutput(n.followRemedy(health.ScheduleMissed, "late"), "Starting Deadline Seconds")
	n.wantOutput(n.followRemedy(health.ClaimUnbound, "large"), "too small")
	n.wantOutput(n.followRemedy(health.AutoscalerFailing, "worker"), "FailedGetExternalMetric")
	n.wantOutput(n.followRemedy(health.ContainerCannotStart, "confined"), "CreateContainerError")
}

func TestRemediesOfSettings(t *testing.T) {
	t.Parallel()
	host := newIsolatedHost(t)
	registries := filepath.Join(t.TempDir(), "registries.yaml")
	n := host.startNode(t, "images: {registriesFile: "+registries+"}", `notifications: {heartbeatURL: "http://127.0.0.1:8099/beat"}`)
	file := n.flags[1]
	settings := read(t, file) + "\n"

	n.repairAfter(health.NotificationFailed, func() { serveWebhook(t, host) })

	writeFile(t, registries, "mirrors: {}")
	n.repair(health.PullFileInvalid, "")

	writeFile(t, file, settings+"disks: {cleanBytesPerSecond: 100}")
	n.repair(health.SettingsPending, "")

	n.repairAfter(health.SettingsSuspicious, func() { writeFile(t, file, settings+"disks: {cleanBytesPerSecond: 100Mi}") })

	writeFile(t, file, settings+"notifcations: {}")
	n.repairAfter(health.SettingsInvalid, func() { writeFile(t, file, settings) })
	n.awaitEnd(health.SettingsPending, "")

	n.kubectl("create", "service", "loadbalancer", "web", "--tcp=80")
	n.eventually("another controller contests the Service", func() error {
		n.kubectl("patch", "service", "web", "--subresource=status", "-p", `{"status": {"loadBalancer": {"ingress": [{"ip": "203.0.113.8"}]}}}`)
		_, err := n.problemOf(health.LoadBalancerContested, "web")
		return err
	})
	n.repairAfter(health.LoadBalancerContested, func() { writeFile(t, file, settings+"network: {loadBalancer: false}") })

	keys := t.TempDir()
	writeFile(t, file, settings+"security: {encryptionKeyFile: "+keys+"/absent/key}")
	n.holdfast("restart")
	n.repairAfter(health.EncryptionKeyUnavailable, func() { writeFile(t, file, settings+"security: {encryptionKeyFile: "+keys+"/key}") })

	kill(t, n.report().PID)
	n.repair(health.AgentFailed, "")
	n.holdfast("down")
	n.repair(health.AgentStopped, "")
}

func TestRemediesOfApplications(t *testing.T) {
	t.Parallel()
	n := newPinnedNode(t)
	n.publish("1")
	n.upWith(n.mirror)
	n.writeWeb("Always", "first")
	n.runs("1")
	n.holdfast("wait", "web")

	n.holdfast("pause", "web")
	n.writeWeb("Always", "second")
	n.repair(health.ManifestNotApplied, "web")
	n.holdfast("wait", "web")

	n.publish("broken")
	n.update(false, 1)
	n.awaitState("RolledBack")
	n.publish("2")
	n.repair(health.RolledBack, "web")
	n.runs("2")

	n.write("db.yaml", demoWorkload("StatefulSet", "db", claimedData, demoImage, "serve", mountsData, ""))
	n.holdfast("wait", "db")
	n.write("db.yaml", demoWorkload("StatefulSet", "db", claimedData, demoImage, "cat, /absent", mountsData, ""))
	n.repair(health.RolloutFailed, "db")
	n.waitForApp("db", "serve")
}

func TestRemediesOfTheHost(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "git")
	n := newIsolatedHost(t).startNode(t)
	n.kubectlIn(demoPod("greedy", `burn, disk, /v/file, 4Mi`,
		"    volumeMounts: [{name: v, mountPath: /v}]\n  volumes: [{name: v, emptyDir: {sizeLimit: 1Mi}}]\n"), "apply", "-f", "-")

	const image = "holdfast.local/own:1"
	archive := filepath.Join(t.TempDir(), "own.tar")
	writeFile(t, archive, string(demoArchive(t, image, image+"-alias")))
	n.kubectl("run", "own", "--image-pull-policy=Never", "--image="+image, "--command", "--", "/demo", "serve")
	n.repair(health.ImagePullFailed, "own", "FILE", archive)
	n.running("own")
	n.holdfast("image", "rm", "--force", image)
	n.repair(health.WouldNotRestart, "own", "FILE", archive)

	git := "git -c user.name=test -c user.email=test@example.com -C " + filepath.Join(n.root, "manifests") + " "
	for _, args := range []string{"init -b main", "commit --allow-empty -m a", "checkout -b other", "commit --allow-empty -m b", "checkout main", "merge --no-ff --no-commit other"} {
		n.mustShell(git + args)
	}
	n.repair(health.GitInProgress, "", "git ", git)

	n.startOn("local-path", "notes")
	n.putNote("notes", "precious")
	dir := n.disk("default/notes", lifecycle.StateBound).Path
	backup := filepath.Join(t.TempDir(), "node.tar.gz")
	n.repair(health.PodEvicted, "greedy")
	n.holdfast("backup", backup)
	n.kubectl("delete", "pod/notes", "pvc/notes")
	n.eventually("the volume is in the trash", func() error { _, err := n.shell("test ! -e " + dir); return err })
	n.holdfast("down")
	n.holdfast("restore", backup)
	n.up()
	n.repair(health.VolumeVanished, "")
	n.running("notes")
	n.wantNote("notes", "precious")

	n.write("static.yaml", demoPod("static", "serve", ""))
	n.running("static-" + n.name)
	hang.Process(t, n.shim("static"))
	n.repair(health.ShimHung, "")
}

func TestRemediesOfBackups(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	repo := newRepository(t)
	n := newIsolatedHost(t).startNode(t, repo.settings(""))
	n.write("app.yaml", claimAndPod("app", "200Mi", ""))
	n.running(appPod)
	n.mustShell("head -c 8M /dev/urandom >" + n.disk("default/app", lifecycle.StateBound).Path + "/bulk")
	n.holdfast("backup", "--now")

	n.mustShell("find " + repo.dir + "/data -type f -size +4M -delete")
	n.fails("holdfast backup --now --check", "the check of the repository has failed")
	n.repair(health.BackupCheckFailed, "")

	n.mustShell("rm -r " + repo.dir)
	n.fails("holdfast backup --now", "is not created again")
	n.repair(health.BackupFailed, "")

	n.mustShell("rm -r " + repo.dir)
	n.fails("holdfast backup --now", "is not created again")
	n.stopAgent()
	status := offsite.LoadStatus(n.openInstance(), repo.dir)
	status.Succeeded = status.Succeeded.AddDate(-3, 0, 0) // the schedule is yearly
	if err := status.Save(n.openInstance()); err != nil {
		t.Fatal(err)
	}
	n.up()
	n.repair(health.BackupOverdue, "")
	n.wantBackupProblems()
}

func TestRemediesOfRepository(t *testing.T) {
	t.Parallel()
	s := gitserver.Start(t)
	s.Commit("first", commitFiles{"a.yaml": configMap("a", "a: b")})
	s.Away.Store(true)
	n := newNode(t)
	n.flags = configFlags(t, overHTTPS(s, ""))
	n.up()
	n.repairAfter(health.RepositoryUnreachable, func() { s.Away.Store(false) })

	s.Commit("remove all", commitFiles{"a.yaml": ""})
	n.repair(health.RevisionRejected, "")

	n.waitForCommit(s.Commit("again", commitFiles{"b.yaml": configMap("b", "a: b")}))
	n.stopAgent()
	n.flags = configFlags(t)
	n.up()
	n.repair(health.RepositoryDetached, "", "forget", "forget --yes")
}

// TestRemediesOfDisks has a pool and a hostPath volume on a disk that is lost.
func TestRemediesOfDisks(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	device, point := testenv.LoopDevice(t, 64<<20), t.TempDir()
	disktest.Mkfs(t, "ext4", device)
	disktest.Mount(t, device, point, "ext4")
	pool := filepath.Join(point, "pool")
	n := newIsolatedHost(t).startNode(t, "disks: {directoryClassMap: {local-path: {hostDir: "+pool+"}}}")
	n.startOn("local-path", "notes")
	n.mustShell("mkdir -m 777 " + point + "/photos")
	n.kubectlIn(claimAndPod("photos", "4Mi", `storageClassName: "", volumeName: photos`)+`---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: photos},
  spec: {capacity: {storage: 4Mi}, accessModes: [ReadWriteOnce], hostPath: {path: `+point+`/photos, type: DirectoryOrCreate}}}`, "apply", "-f", "-")
	n.running("photos")
	n.putNote("photos", "lost")
	n.holdfast("down")
	disktest.Unmount(t, point)
	n.up()

	// There is no backup, so the owner takes the last alternative.
	p := n.awaitProblem(health.VolumeDiskMissing, "")
	_, alternative, _ := strings.Cut(string(p.Hint), "; or")
	p.Hint = shellword.Remedy(alternative)
	n.mustShell(remedyScript(t, p))
	n.awaitEnd(health.VolumeDiskMissing, "")
	n.running("photos")

	n.repair(health.PoolHeld, "", "takeover", "takeover "+pool)
	n.startOn("local-path", "new")
}
