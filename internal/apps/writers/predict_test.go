package writers

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestPredict(t *testing.T) {
	const autoscaler = "{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: db}, spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: db}}}"
	ownClaims := withSpec("volumeClaimTemplates: [{metadata: {name: v}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}]")
	onAlias := []string{"claimName: data", "claimName: alias"}

	for name, tc := range map[string]struct {
		docs []string
		want string
	}{
		"one replica":                    {[]string{database("db")}, ""},
		"two replicas":                   {[]string{database("db", twice)}, "db DataInUse spec.replicas"},
		"an autoscaler":                  {[]string{database("db"), autoscaler}, "db DataInUse spec.replicas"},
		"replicas that share":            {[]string{database("db", twice, sharing)}, ""},
		"replicas on ReadWriteMany":      {[]string{database("db", twice), claim("data", "ReadWriteMany", "")}, ""},
		"replicas on NFS":                {[]string{database("db", twice, onNFS)}, ""},
		"replicas with their own claims": {[]string{database("db", twice, asStatefulSet, ownClaims)}, ""},
		"a copy":                         {[]string{database("db"), database("copy", inVersion2)}, "copy DataInUse "},
		"a parked copy":                  {[]string{database("db"), database("copy", parked)}, ""},
		"a worker":                       {[]string{database("db"), database("copy", asWorker)}, ""},
		"two claims on one directory":    {[]string{database("db"), database("copy", onAlias), volumeOf("data"), volumeOf("alias")}, "copy DataInUse "},
		"a rolling update":               {[]string{database("db", rolling)}, "db RolloutSharesData spec.strategy"},
		"a rolling update that shares":   {[]string{database("db", rolling, silenced)}, ""},
		"no surge":                       {[]string{database("db", withSpec("strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}"))}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			got := ""
			for _, w := range Predict(parse(t, tc.docs...)) {
				got += w.Object.Name + " " + string(w.Code) + " " + w.Field
			}
			if diff := cmp.Diff(got, tc.want); diff != "" {
				t.Errorf("(-got +want):\n%s", diff)
			}
		})
	}
}
