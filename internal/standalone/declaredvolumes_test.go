package standalone

import (
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestWhichVolumesHaveData(t *testing.T) {
	pod := &v1.Pod{Spec: v1.PodSpec{RestartPolicy: v1.RestartPolicyAlways}}
	much := ephemeral.Amount{Bytes: notableData, Inodes: 2}
	check := func(name string, volume ephemeral.DeclaredVolume, want bool) {
		if got := isData(pod, volume); got != want {
			t.Errorf("%s: got %t, want %t", name, got, want)
		}
	}
	check("a PID file", ephemeral.DeclaredVolume{Amount: ephemeral.Amount{Bytes: 8192, Inodes: 2}, Written: true}, false)
	check("the files of the image", ephemeral.DeclaredVolume{Amount: much}, false)

	// These are the kinds of paths that the images of home servers declare.
	for want, paths := range map[bool]string{
		true: "/data /config /var/lib/postgresql/data /var/lib/mysql /data/db /var/www/html /usr/src/app/upload /datalog /kafka-logs /catalog /templates",
		false: "/tmp /run /var/tmp /var/run/postgresql /var/log/gitlab /var/cache/nginx /cache /model-cache /root/.cache " +
			"/transcode /temp /logs /mosquitto/log /opt/emqx/log /vault/logs /unifi/run /app/tmp",
	} {
		for path := range strings.FieldsSeq(paths) {
			check(path, ephemeral.DeclaredVolume{Bind: ephemeral.Bind{ContainerPath: path}, Amount: much, Written: true}, want)
		}
	}
}

func TestRemedyOfDataInAVolume(t *testing.T) {
	db := health.Object{Kind: "Deployment", Namespace: "default", Name: "db"}
	volume := ephemeral.DeclaredVolume{Bind: ephemeral.Bind{ContainerPath: `/data, or run "touch /marker"`}}
	for want, apps := range map[string][]control.Application{"holdfast start shop --move-data": {{Name: "shop", Workloads: []health.Object{db}}}, "copy": nil} {
		if got := string(declaredVolumeProblem(db, volume, apps).Hint); !strings.Contains(got, want) || strings.Contains(got, `"touch`) {
			t.Errorf("got %q, want %q, and no command of the image", got, want)
		}
	}
}
