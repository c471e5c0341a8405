package apikinds

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

const (
	template = "template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: app}]}}"
	selector = "selector: {matchLabels: {a: b}}"
	jobSpec  = "template: {spec: {restartPolicy: Never, containers: [{name: c, image: app}]}}"
	crd      = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gadgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Gadget, plural: gadgets}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            required: [color]
            x-kubernetes-validations: [{rule: "self.size < 10", message: too big}]
            properties:
              size: {type: integer}
              color: {type: string, default: red}
---
`
)

func object(apiVersion, kind, fields string) string {
	return "{apiVersion: " + apiVersion + ", kind: " + kind + ", metadata: {name: x}, " + fields + "}\n"
}

var parseTests = []struct{ name, in, want string }{
	{"Deployment", object("apps/v1", "Deployment", "spec: {"+selector+", "+template+"}"), ""},
	{"Job without a selector", object("batch/v1", "Job", "spec: {"+jobSpec+"}"), ""},
	{"headless Service", object("v1", "Service", "spec: {clusterIP: None}"), ""},
	{"LoadBalancer", object("v1", "Service", "spec: {type: LoadBalancer, externalTrafficPolicy: Local, ports: [{port: 80}]}"), ""},
	{"older autoscaler", object("autoscaling/v1", "HorizontalPodAutoscaler", "spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: x}}"), ""},
	{"RoleBinding with a default group", object("rbac.authorization.k8s.io/v1", "RoleBinding", "roleRef: {kind: Role, name: r}"), ""},
	{"CSIDriver", object("storage.k8s.io/v1", "CSIDriver", "spec: {attachRequired: false}"), ""},
	{"FlowSchema", object("flowcontrol.apiserver.k8s.io/v1", "FlowSchema", "spec: {priorityLevelConfiguration: {name: low}}"), ""},
	{"DeviceClass", object("resource.k8s.io/v1", "DeviceClass", `spec: {selectors: [{cel: {expression: 'device.driver == "gpu.example.com"'}}]}`), ""},
	{"DeviceTaintRule", object("resource.k8s.io/v1", "DeviceTaintRule", "spec: {deviceSelector: {pool: p}, taint: {key: broken, effect: NoExecute}}"), ""},
	{"ResourceClaim with admin access", object("resource.k8s.io/v1", "ResourceClaim", "spec: {devices: {requests: [{name: r, exactly: {deviceClassName: gpu, adminAccess: true}}]}}"), ""},
	{"ResourceClaimTemplate", object("resource.k8s.io/v1", "ResourceClaimTemplate", "spec: {spec: {devices: {requests: [{name: r, exactly: {deviceClassName: gpu}}]}}}"), ""},
	{"ResourceSlice", object("resource.k8s.io/v1", "ResourceSlice", "spec: {driver: gpu.example.com, allNodes: true, pool: {name: p, resourceSliceCount: 1}}"), ""},
	{"CSIStorageCapacity", object("storage.k8s.io/v1", "CSIStorageCapacity", "storageClassName: fast"), ""},
	{"VolumeAttributesClass", object("storage.k8s.io/v1", "VolumeAttributesClass", "driverName: csi.example.com, parameters: {iops: high}"), ""},
	{"StorageVersionMigration", object("storagemigration.k8s.io/v1", "StorageVersionMigration", "spec: {resource: {resource: secrets}}"), ""},
	{"typed list", "{apiVersion: v1, kind: ServiceList, items: [{metadata: {name: x}, spec: {ports: [{port: 80}]}}]}", ""},
	{"custom resource with a default", crd + object("example.com/v1", "Gadget", "spec: {size: 1}"), ""},
	{"template for Windows", object("apps/v1", "DaemonSet", "spec: {"+selector+", "+strings.Replace(template, "image: app}]", "image: $A}], nodeSelector: {kubernetes.io/os: windows}", 1)+"}"), ""},

	{"unknown field", object("apps/v1", "Deployment", "spec: {replica: 1, "+selector+", "+template+"}"), `Deployment default/x: spec.replica: unknown field; did you mean "replicas"?`},
	{"selector mismatch", object("apps/v1", "Deployment", "spec: {selector: {matchLabels: {a: c}}, "+template+"}"), "`selector` does not match template `labels`"},
	{"schedule", object("batch/v1", "CronJob", "spec: {schedule: daily, jobTemplate: {spec: {"+jobSpec+"}}}"), `spec.schedule: invalid value: "daily"`},
	{"template that cannot run", object("batch/v1", "CronJob", "spec: {schedule: '@daily', jobTemplate: {spec: {"+strings.Replace(jobSpec, "app", "'app:${TAG}'", 1)+"}}}"), "spec.jobTemplate.spec.template.spec.containers[0].image: "},
	{"template behind a pointer", object("v1", "ReplicationController", "spec: {"+strings.Replace(template, "app", "App", 1)+"}"), "spec.template.spec.containers[0].image: "},
	{"device selector", object("resource.k8s.io/v1", "DeviceClass", "spec: {selectors: [{cel: {expression: device.drivr}}]}"), "spec.selectors[0].cel.expression: "},
	{"removed version", object("extensions/v1beta1", "Ingress", "spec: {}"), `did you mean "networking.k8s.io/v1"?`},
	{"misspelled kind", object("apps/v1", "Deploymnet", "spec: {}"), `did you mean "Deployment"?`},
	{"Node", object("v1", "Node", "spec: {}"), "Node objects are created by the node"},
	{"invalid CRD", strings.Replace(crd, "plural: gadgets", "plural: others", 1), "metadata.name: invalid value"},

	{"no CRD", object("example.com/v1", "Service", "spec: {}"), `Service x: kind: no CustomResourceDefinition for kind "Service" of "example.com/v1"`},
	{"unserved version", crd + object("example.com/v2", "Gadget", "spec: {size: 1}"), `does not serve version "v2"`},
	{"unknown custom field", crd + object("example.com/v1", "Gadget", "spec: {size: 1, sise: 2}"), "a.yaml:24: Gadget x: spec.sise: unknown field"},
	{"custom rule", crd + object("example.com/v1", "Gadget", "spec: {size: 11}"), "too big"},
	{"duplicate custom key", crd + object("example.com/v1", "Gadget", "spec: {size: 1, size: 2}"), "spec.size: duplicate key"},
	{"custom metadata", crd + "{apiVersion: example.com/v1, kind: Gadget, metadata: {name: x, label: {}}}", `did you mean "labels"?`},
}

func allProblems(r manifest.Result) []manifest.Problem {
	problems := r.Problems
	for _, d := range r.Documents {
		problems = append(problems, manifest.CheckRunnable(d)...)
	}
	for _, more := range CheckCustomResources(r.Documents) {
		problems = append(problems, more...)
	}
	return problems
}

func TestParse(t *testing.T) {
	p := NewParser()
	for _, tt := range parseTests {
		t.Run(tt.name, func(t *testing.T) {
			r := p.Parse("a.yaml", []byte(tt.in))
			got := allProblems(r)
			if tt.want == "" && (len(got) > 0 || len(r.Documents) == 0) {
				t.Errorf("got %d documents and %v, want no problem", len(r.Documents), got)
			}
			if tt.want != "" && (len(got) != 1 || !strings.Contains(got[0].String(), tt.want)) {
				t.Errorf("got %v, want one problem with %q", got, tt.want)
			}
		})
	}
}

// FuzzParse checks that no input panics, and that every accepted document can be restored.
func FuzzParse(f *testing.F) {
	for _, tt := range parseTests {
		f.Add([]byte(tt.in))
	}
	p := NewParser()
	f.Fuzz(func(t *testing.T, data []byte) {
		r := p.Parse("a.yaml", data)
		for _, problem := range allProblems(r) {
			if problem.Line < 1 || problem.Message == "" {
				t.Errorf("a problem without line or message: %+v", problem)
			}
		}
		for _, d := range r.Documents {
			if again, err := p.Restore(d.File, d.Line, d.Written); err != nil || !again.Equal(d) {
				t.Errorf("restore %s: %v", d.Key, err)
			}
		}
	})
}
