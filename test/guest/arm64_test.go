//go:build guest && soak

package guest_test

import (
	"testing"

	"github.com/holdfast-dev/holdfast/test/guest"
	"github.com/holdfast-dev/holdfast/test/harness/release"
)

const shop = `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: shop}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 64Mi}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  selector:
    matchLabels: {app: shop}
  template:
    metadata:
      labels: {app: shop}
    spec:
      securityContext:
        seccompProfile: {type: RuntimeDefault} # its system calls depend on the architecture
      containers:
        - name: app
          image: holdfast.local/demo:latest
          imagePullPolicy: Never
          args: [serve]
          volumeMounts:
            - {name: data, mountPath: /data}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: shop}
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec:
  type: LoadBalancer
  selector: {app: shop}
  ports:
    - {port: 8000, targetPort: 8080}
`

// TestARM64 installs the arm64 deb on Debian, and runs a Deployment with a claim behind a Service.
func TestARM64(t *testing.T) {
	m := newDebian(t, guest.DebianConfig{Arch: "arm64", CPUs: 1, VirtualClock: true, Files: map[string]string{
		"/srv/holdfast.deb": release.ForeignPackage(t, "arm64", "1.0.0", "deb"),
	}})
	n := &node{t: t, m: m}
	bootDebian(t, m)
	n.dumpOnFailure("ps -f --deselect --ppid 2; tail -n 30 /var/lib/holdfast/logs/containerd.log")

	t.Log("install")
	sh(t, m, "dpkg --install /srv/holdfast.deb")
	n.write("shop.yaml", shop)
	n.await("curl -sS -m 20 localhost:8000", "hello from shop-")
	n.await(`holdfast kubectl get nodes -o 'jsonpath={.items[0].status.nodeInfo.architecture}'`, "arm64")

	t.Log("use the Service's name and the claim from the pod")
	const exec = "holdfast kubectl exec deployment/shop -- /demo "
	n.await(exec+"get http://shop:8000", "hello from shop-")
	sh(t, m, exec+"write /data/note retained")

	t.Log("replace the pod")
	sh(t, m, "holdfast kubectl delete pod -l app=shop")
	n.await("curl -sS -m 20 localhost:8000", "hello from shop-")
	n.await(exec+"cat /data/note", "retained")
	n.expectHealthy()
}
