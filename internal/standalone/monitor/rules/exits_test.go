package rules

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/localapi/customstatus"
)

func TestJournalDecidesWhatIsACrash(t *testing.T) {
	const (
		crashed = "warning ContainerCrashed: container c has failed"
		looping = "error CrashLoop: container c exited with code 1, 3 restarts"
	)
	for name, tc := range map[string]struct {
		by       journal.Ender // empty without a record
		restarts int
		ran, ago time.Duration
		down     bool
		want     string
	}{
		"several reboots":            {restarts: 3, ran: 10 * time.Second, ago: 5 * time.Second},
		"about to start again":       {restarts: 3, ran: time.Hour, ago: 5 * time.Second, down: true},
		"not started since the boot": {restarts: 3, ran: time.Hour, ago: 2 * time.Minute, down: true},
		"does not start again":       {by: journal.Itself, restarts: 3, ran: time.Hour, ago: 2 * time.Minute, down: true, want: looping},
		"stopped on request":         {by: journal.Request, restarts: 3, ran: time.Minute, ago: time.Second},
		"one crash, still down":      {by: journal.Itself, ran: time.Hour, ago: time.Second, down: true, want: crashed},
		"one crash":                  {by: journal.Itself, restarts: 1, ran: time.Hour, ago: time.Minute, want: crashed},
		"an old crash":               {by: journal.Itself, restarts: 1, ran: time.Hour, ago: 11 * time.Minute},
		"waited for its database":    {by: journal.Itself, restarts: 2, ran: time.Second, ago: time.Minute},
		"crash loop":                 {by: journal.Itself, restarts: 3, ran: 20 * time.Second, ago: time.Second, want: looping},
		"a probe's kills":            {by: journal.StartupProbe, restarts: 3, ran: 20 * time.Second, want: "error CrashLoop: container c has failed, 3 restarts"},
	} {
		t.Run(name, func(t *testing.T) {
			ended := now.Add(-tc.ago)
			started := ended.Add(-tc.ran)
			exit := fmt.Sprintf(`{terminated: {containerID: "r://1", exitCode: 1, startedAt: %q, finishedAt: %q}}`, started.Format(time.RFC3339), ended.Format(time.RFC3339))
			state := fmt.Sprintf("{running: {startedAt: %q}}, lastState: %s", ended.Format(time.RFC3339), exit)
			if tc.down {
				state = exit
			}
			// A probe has failed during the run, which says nothing about its end.
			in := input(t, pod("p", "", ready+", "+container(fmt.Sprintf("restartCount: %d, state: %s", tc.restarts, state))), event("p", "Unhealthy", "12:00", "Liveness probe failed"))
			in.Pods[0].Spec.RestartPolicy = v1.RestartPolicyAlways
			in.Started = now.Add(-time.Hour)
			if tc.by != "" {
				in.Exits = []journal.Exit{{
					Namespace: "ns", Pod: "p", PodUID: "p", Container: "c", ContainerID: "1",
					EndedBy: tc.by, Cause: "has failed", ExitCode: 1, Started: started, Ended: ended, Count: max(tc.restarts, 1),
				}}
			}
			expect(t, in, withObject(tc.want, "Pod ns/p"))
		})
	}
}

func TestOOMKillInAPodThatSucceeds(t *testing.T) {
	for ended, want := range map[string]string{
		"11:59": "warning OutOfMemory: container c ran out of memory and still exited with code 0, so its work may be incomplete",
		"11:00": "",
	} {
		in := input(t, pod("p", "", "phase: Succeeded, "+container(`state: {terminated: {containerID: "r://1", finishedAt: `+at(ended)+"}}")))
		in.Exits = []journal.Exit{{Namespace: "ns", Pod: "p", PodUID: "p", Container: "c", ContainerID: "1", EndedBy: journal.Kernel}}
		expect(t, in, withObject(want, "Pod ns/p"))
	}
}

func TestFlappingHidesNoOutage(t *testing.T) {
	in := input(t, pod("p", "", `conditions: [{type: Ready, status: "False", message: unready, lastTransitionTime: `+at("11:48")+"}]"))
	in.Reported = []health.Problem{{Code: health.ReadinessFlapping, Severity: health.Warning, Object: health.Pod("ns", "p"), Message: "flaps"}}
	expect(t, in, "error PodNotReady Pod ns/p: unready", "warning ReadinessFlapping Pod ns/p: flaps")
}

func TestIngressCertificates(t *testing.T) {
	valid := func(from, to int) TLSSecret { // days from now
		key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
		template := &x509.Certificate{NotBefore: now.AddDate(0, 0, from), NotAfter: now.AddDate(0, 0, to)}
		der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
		if err != nil {
			t.Fatal(err)
		}
		return TLSSecret{Chain: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})}
	}
	const place = " Ingress ns/site: spec.tls[0].secretName: "
	name := health.Object{Kind: "Secret", Namespace: "ns", Name: "tls"}
	for title, tc := range map[string]struct {
		secret  TLSSecret
		issuing bool
		want    string
	}{
		"valid":        {secret: valid(-70, 20)},
		"short-lived":  {secret: valid(-4, 2)},
		"expiring":     {secret: valid(-80, 10), want: "warning IngressCertificateExpiring" + place + "the certificate in Secret tls expires in 10d"},
		"expired":      {secret: valid(-90, -1), want: "error IngressCertificateExpiring" + place + "the certificate in Secret tls expired on 2025-12-31"},
		"missing":      {secret: TLSSecret{Missing: true}, want: "warning IngressCertificateMissing" + place + "its namespace has no Secret named tls"},
		"empty":        {want: "warning IngressCertificateMissing" + place + "Secret tls has no PEM certificate in tls.crt"},
		"being issued": {secret: TLSSecret{Missing: true}, issuing: true},
	} {
		t.Run(title, func(t *testing.T) {
			in := input(t, "{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: c}}",
				object("networking.k8s.io/v1", "Ingress", "site", "", "spec: {ingressClassName: c, tls: [{secretName: tls}, {hosts: [default]}]}"))
			in.TLSSecrets = map[health.Object]TLSSecret{name: tc.secret}
			if tc.issuing {
				in.Resources = []customstatus.Resource{{Secret: name, Unready: true, Since: now}}
			}
			expect(t, in, tc.want)
		})
	}
}

func TestStuckExtensions(t *testing.T) {
	in := input(t)
	for name, since := range map[string]time.Time{"old": now.Add(-time.Hour), "new": now.Add(-time.Minute)} {
		in.APIServices = append(in.APIServices, decode[apiregistrationv1.APIService](t, fmt.Sprintf(`{metadata: {name: %s}, spec: {service: {name: s}},
  status: {conditions: [{type: Available, status: "False", message: no endpoints, lastTransitionTime: %q}]}}`, name, since.Format(time.RFC3339))))
		in.Resources = append(in.Resources, customstatus.Resource{Object: health.Object{Kind: "Widget", Name: name}, Pending: true, Cause: "why", Since: since})
	}
	expect(t, in, "error APIServiceUnavailable APIService old: is unavailable, which also blocks the deletion of namespaces: no endpoints",
		"warning ResourceNotReady Widget old: is stuck: why")
}
