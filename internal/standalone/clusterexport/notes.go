package clusterexport

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// A Note says what has no equivalent in a cluster, or behaves differently there.
type Note struct {
	Code    string           `json:"code"`
	Message string           `json:"message"`
	Hint    shellword.Remedy `json:"hint"`
	// Subjects are the objects, images or settings that it applies to.
	Subjects []string `json:"subjects"`
}

// note adds an object to the note on a topic. detail may be empty.
func (p *planner) note(t topic, obj *object, detail string) {
	if detail != "" {
		detail = ": " + detail
	}
	p.noteText(t, describe(obj)+detail)
}

// noteText adds a subject to the note on a topic. It does nothing for the zero topic.
func (p *planner) noteText(t topic, subject string) {
	if t == (topic{}) {
		return
	}
	i := slices.IndexFunc(p.Notes, func(n *Note) bool { return n.Code == t.code })
	if i < 0 {
		i = len(p.Notes)
		p.Notes = append(p.Notes, &Note{Code: t.code, Message: t.message, Hint: t.hint})
	}
	if n := p.Notes[i]; !slices.Contains(n.Subjects, subject) {
		n.Subjects = append(n.Subjects, subject)
	}
}

// noteObject adds the notes on an object that is exported as it is.
func (p *planner) noteObject(obj *object) {
	switch kindOf(obj) {
	case kindAPIService:
		p.note(topicAPIService, obj, "")
	case kindAutoscaler:
		p.note(topicAutoscaler, obj, "")
	case kindMutatingWebhook:
		p.note(topicMutatingWebhook, obj, "")
	case kindNetworkPolicy:
		p.note(topicNetworkPolicy, obj, "")
	case kindRuntimeClass:
		p.note(topicRuntimeClass, obj, "handler "+field(obj, "handler"))
	case kindStorageClass:
		if field(obj, "provisioner") == wellknown.DirectoryProvisioner {
			p.note(topicStorageClass, obj, "is exported, but has no provisioner")
		}
	}
	status, _, _ := unstructured.NestedMap(obj.Object, "status")
	if p.isCustom(obj) && len(status) > 0 {
		p.noteText(topicCustomStatus, kindOf(obj))
	}
}

// noteNode adds the notes on what is not an object in the API.
func (p *planner) noteNode() {
	for _, problem := range p.source.Problems {
		subject := strings.TrimSpace(problem.Object.String() + " " + problem.File)
		text := fmt.Sprintf("%s: %s: %s", subject, problem.Code, problem.Message)
		p.noteText(topicProblem, strings.TrimPrefix(text, ": ")) // The subject may be empty.
	}
	if node := p.find(kindNode, "", p.source.Config.NodeName); node != nil {
		labels := node.GetLabels()
		for _, key := range slices.Sorted(maps.Keys(labels)) {
			isStandardLabel := strings.HasPrefix(strings.TrimPrefix(key, "beta."), "kubernetes.io/")
			if !isStandardLabel {
				p.noteText(topicNodeLabel, key+"="+labels[key])
			}
		}
	}
	if endpoint := p.source.Config.ContainerRuntimeEndpoint; endpoint != "" {
		p.noteText(topicExternalRuntime, endpoint)
	}
	p.noteSettings()
}

func (p *planner) noteSettings() {
	cfg := p.source.Config
	for _, s := range []struct {
		key, equivalent string
		value           any
	}{
		{"dns", "the Corefile in the ConfigMap kube-system/coredns", cfg.DNS},
		{"images", "the configuration of each node's container runtime, and imagePullSecrets", cfg.Images},
		{"kubelet", "the KubeletConfiguration that kubeadm is given", cfg.Kubelet},
		{"manifestRepository", "a GitOps controller; its present objects are exported", cfg.ManifestRepository},
		{"manifestURL", "a GitOps controller; its present pods are exported", cfg.ManifestURL},
		{"notifications", "Prometheus and Alertmanager", cfg.Notifications},
		{"security", "kube-apiserver's flags for encryption, auditing and admission", cfg.Security},
		{"serviceAccountIssuer", "kube-apiserver's --service-account-issuer; publish the cluster's keys there", cfg.ServiceAccountIssuer},
	} {
		if !reflect.ValueOf(s.value).IsZero() {
			p.noteText(topicSetting, s.key+": "+s.equivalent)
		}
	}
	p.noteText(topicSetting, "manifestDir: \"kubectl apply\", or a GitOps controller; a cluster does not read "+cfg.ManifestDir)
	p.noteText(topicSetting, "snapshots: backups of etcd, and of the volumes")
}
