package rollout

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestWorkloadMustAcceptConnectionsAgain(t *testing.T) {
	const oldIP, newIP = "10.0.0.1", "10.0.0.2"
	pod := func(name, ip, portName string) *v1.Pod {
		p := podIn("ready", name, epoch)
		p.Spec.Containers = []v1.Container{{Name: "sidecar", Ports: []v1.ContainerPort{{ContainerPort: 9100}}}, {Name: "c", Ports: []v1.ContainerPort{{Name: portName, ContainerPort: 80}}}}
		p.Status.PodIPs = []v1.PodIP{{IP: ip}}
		return p
	}
	service := &v1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"}, Spec: v1.ServiceSpec{
		Selector: map[string]string{"app": "web"},
		Ports:    []v1.ServicePort{{Protocol: v1.ProtocolTCP, Port: 1, TargetPort: intstr.FromString("http")}, {Protocol: v1.ProtocolTCP, Port: 2, TargetPort: intstr.FromInt32(81)}},
	}}
	service.Spec.Ports = append(service.Spec.Ports, v1.ServicePort{Protocol: v1.ProtocolTCP, Port: 3, TargetPort: intstr.FromInt32(9100)})
	const refuses = "no progress for 10m0s: container c runs, but no longer accepts connections on TCP port 80 " +
		"(if you have closed the port on purpose, remove port 1 from Service web, or give the container a readinessProbe): the log of c"
	probed := func(container int) func(*v1.PodSpec) {
		return func(spec *v1.PodSpec) { spec.Containers[container].ReadinessProbe = &v1.Probe{} }
	}

	for name, tc := range map[string]struct {
		open      []string
		opensIn   time.Duration // when the new pod's ports open
		recorded  []health.Object
		portName  string
		removed   []string          // from the files
		change    func(*v1.PodSpec) // of the new pod
		want      string
		listening bool
	}{
		"it listens again":          {open: []string{oldIP + ":80", newIP + ":80"}, portName: "http", listening: true},
		"only a second port":        {open: []string{oldIP + ":80", oldIP + ":81", newIP + ":81"}, portName: "http", want: refuses, listening: true},
		"after an outage, any port": {open: []string{newIP + ":81"}, recorded: []health.Object{webObject}, portName: "http", listening: true},
		"after a slow migration":    {open: []string{oldIP + ":80", newIP + ":80"}, opensIn: 9 * time.Minute, portName: "http", listening: true},
		"it never listened":         {portName: "http"},
		"it no longer listens":      {open: []string{oldIP + ":80"}, portName: "http", want: refuses},
		"only its exporter listens": {open: []string{oldIP + ":80", oldIP + ":9100", newIP + ":9100"}, portName: "http", want: refuses, listening: true},
		"its Service is removed":    {open: []string{oldIP + ":80"}, portName: "http", removed: []string{"{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {ports: [{port: 80}]}}"}},
		"it crashes on a new port": {
			open: []string{oldIP + ":80", oldIP + ":9100", newIP + ":9100"}, portName: "http", listening: true,
			change: func(spec *v1.PodSpec) { spec.Containers[1].Ports[0].ContainerPort = 8080 }, want: strings.Replace(refuses, "80", "8080", 1),
		},
		"its exporter is removed": {
			open: []string{oldIP + ":80", oldIP + ":9100", newIP + ":80"}, portName: "http", listening: true,
			change: func(spec *v1.PodSpec) { spec.Containers = spec.Containers[1:] },
		},
		"with a probe, a port is closed": {
			open: []string{oldIP + ":80", oldIP + ":9100", newIP + ":9100"}, portName: "http", listening: true, change: probed(1),
		},
		"with a probe, the only port is closed": {open: []string{oldIP + ":80"}, portName: "http", change: probed(1)},
		"with a probe, a named port is removed": {
			open: []string{oldIP + ":80", oldIP + ":9100", newIP + ":9100"}, portName: "other", listening: true, change: probed(1),
		},
		"only its exporter has a probe": {
			open: []string{oldIP + ":80", oldIP + ":9100", newIP + ":9100"}, portName: "http", listening: true, change: probed(0), want: refuses,
		},
		"the old pod was down": {recorded: []health.Object{webObject}, portName: "http", want: refuses},
		"its port is renamed":  {open: []string{oldIP + ":80", newIP + ":80"}, portName: "web", want: `no progress for 10m0s: its pods have no port named "http"`},
	} {
		t.Run(name, func(t *testing.T) {
			now := epoch
			c := &Cluster{
				Client:  fake.NewClientset(service),
				LogTail: func(_ context.Context, p health.Problem) string { return "the log of " + p.Log.Container },
				Accepts: func(_ context.Context, address netip.AddrPort) bool {
					return slices.Contains(tc.open, address.String()) && (address.Addr().String() == oldIP || now.Sub(epoch) >= tc.opensIn)
				},
			}
			edit := Edit{Before: parse(t, append(tc.removed, web("web:1", "", ""))...), After: parse(t, web("web:2", "", "")), Listening: tc.recorded}
			trial, err := c.Begin(t.Context(), edit, nil, snapshotOf(1, pod("old", oldIP, "http"), now))
			testkit.Must(t, err)
			trial = restarted(t, trial)

			for verdict := Pending; verdict == Pending; now = now.Add(SlowPollInterval) {
				next := pod("new", newIP, tc.portName)
				if tc.change != nil {
					tc.change(&next.Spec)
				}
				verdict, err = c.Observe(t.Context(), trial, snapshotOf(2, next, now), Progress{})
				testkit.Must(t, err)
			}
			got := ""
			if f := trial.Failure; f != nil {
				got = f.Message + ": " + f.Log.Tail
			}
			if !strings.HasPrefix(got, tc.want) || (got == "") != (tc.want == "") {
				t.Errorf("got the failure %q, want %q", got, tc.want)
			}
			if got != "" && (trial.Healthy || trial.Seamless) {
				t.Errorf("a trial without a serving pod counts as healthy or seamless: %+v", trial)
			}
			if got := trial.Listening(nil); (len(got) > 0) != tc.listening {
				t.Errorf("got the listening workloads %v, want one: %v", got, tc.listening)
			}
		})
	}
}

func TestRemedyOfAClosedHostPort(t *testing.T) {
	pod := podIn("ready", "new", epoch)
	pod.Spec.Containers = []v1.Container{{Name: "c", Ports: []v1.ContainerPort{{ContainerPort: 22, HostPort: 2222, Protocol: v1.ProtocolTCP}}}}
	if got := targetsOf([]*v1.Pod{pod}, nil)[0].refusal().message; !strings.Contains(got, "on purpose, remove hostPort 2222,") {
		t.Errorf("got %q, want the remedy for a hostPort", got)
	}
}

func TestTrialsShareOneListOfServices(t *testing.T) {
	client := fake.NewClientset()
	c := &Cluster{Client: client, Accepts: func(context.Context, netip.AddrPort) bool { return true }}
	s := snapshotOf(1, podIn("ready", "old", epoch), epoch)
	for range 3 {
		_, err := c.Begin(t.Context(), Edit{After: parse(t, web("web:1", "", ""))}, nil, s)
		testkit.Must(t, err)
	}
	if got := client.Actions(); len(got) != 1 {
		t.Errorf("got the requests %v, want one", got)
	}
}
