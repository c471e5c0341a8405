package clusterexport

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// A File contains the objects that are applied together.
type File struct {
	Name string `json:"name"`
	// Kinds counts its objects.
	Kinds map[string]int `json:"kinds"`

	stage   stage
	objects []*object
	// owned are the owner references that can be restored once this file is applied.
	owned []ownership
	// awaited are the claims that must be bound before this file is applied.
	awaited []*object
}

// An ownership is the references of an object to its exported owners.
type ownership struct {
	dependent *object
	refs      []metav1.OwnerReference
	owners    []*object // one for each of refs
}

// arrange sorts the entries into one file for each [stage], and returns the files that have objects, in
// order.
func arrange(entries []entry) []*File {
	files := map[stage]*File{}
	byUID := map[types.UID]entry{}
	for _, e := range entries {
		if files[e.stage] == nil {
			files[e.stage] = &File{Name: fmt.Sprintf("%d-%s.yaml", e.stage, e.stage), Kinds: map[string]int{}, stage: e.stage}
		}
		f := files[e.stage]
		f.objects = append(f.objects, e.exported)
		f.Kinds[e.exported.GetKind()]++
		byUID[e.original.GetUID()] = e
	}

	// An object gets its owner references once the last file with the object or one of its owners is applied.
	for _, e := range entries {
		o := ownership{dependent: e.exported}
		last := e.stage
		for _, ref := range e.original.GetOwnerReferences() {
			if owner, ok := byUID[ref.UID]; ok {
				ref.Name = owner.exported.GetName()
				o.refs = append(o.refs, ref)
				o.owners = append(o.owners, owner.exported)
				last = max(last, owner.stage)
			}
		}
		if len(o.refs) > 0 {
			files[last].owned = append(files[last].owned, o)
		}
	}

	if f := files[stageClaimLimits]; f != nil {
		f.awaited = claimsToAwait(entries)
	}
	ordered := []*File{}
	for _, s := range slices.Sorted(maps.Keys(files)) {
		ordered = append(ordered, files[s])
	}
	return ordered
}

// marshal returns the content of a file. It does not use sigs.k8s.io/yaml, whose detour through JSON
// rejects or changes some control characters.
func (f *File) marshal() ([]byte, error) {
	var out bytes.Buffer
	for _, obj := range f.objects {
		document, err := yaml.Marshal(obj.Object)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", describe(obj), err)
		}
		out.WriteString("---\n")
		out.Write(document)
	}
	return out.Bytes(), nil
}

// scriptHeader begins apply.sh. Its three arguments are the text by which the mounts of the node's pods
// are recognized, the message if there are such mounts, and the UID of the node's namespace kube-system.
const scriptHeader = `#!/bin/sh
# Applies the files in this directory, in order, to kubectl's current cluster.
# After a failure, fix the cause and run it again.
set -eu
cd "$(dirname "$0")"

fail() { echo "apply.sh: $1" >&2; exit 1; }
apply() { kubectl apply --server-side --field-manager=holdfast-export --filename "$1"; }
uid() { kubectl get --output 'jsonpath={.metadata.uid}' "$@"; }

if grep -F %s /proc/self/mounts 2>/dev/null | grep -q local-volume; then
	fail %s
fi
cluster=$(uid namespace/kube-system) || fail "kubectl cannot reach the cluster: set KUBECONFIG to the cluster's"
[ "$cluster" != %s ] || fail "kubectl is connected to the node that was exported: set KUBECONFIG to the cluster's"
`

// script returns apply.sh.
func (p *Plan) script() []byte {
	var out bytes.Buffer
	stillRuns := "the pods of the node that was exported still use their volumes: run " + p.downCommand.Quoted() + " first"
	podMounts := " " + fstabField(p.podsDir) + "/"
	fmt.Fprintf(&out, scriptHeader, shellword.Quote(podMounts), shellword.Quote(stillRuns), shellword.Quote(string(p.sourceUID)))
	if p.pinned {
		label := corev1.LabelHostname + "=" + p.NodeName
		fmt.Fprintf(&out, "node=$(kubectl get nodes --output name --selector %s)\n[ -n \"$node\" ] || fail %s\n", shellword.Quote(label),
			shellword.Quote("no node has the label "+label+": join the host that has the data under that name, or export again with --node-name"))
	}
	for _, f := range p.Files {
		out.WriteString("\n")
		f.writeCommands(&out)
	}
	return out.Bytes()
}

// writeCommands writes the lines of apply.sh that apply the file.
func (f *File) writeCommands(w io.Writer) {
	for _, claim := range f.awaited {
		fmt.Fprintln(w, "kubectl wait '--for=jsonpath={.status.phase}=Bound' --timeout=2m", kubectlArgs(claim))
	}
	if f.stage == stageDuplicateKeys {
		fmt.Fprintf(w, "# These repeat a key in a list, such as a variable's name, which server-side apply rejects.\n"+
			"kubectl get --filename %[1]s >/dev/null 2>&1 || kubectl create --filename %[1]s\n", f.Name)
	} else {
		fmt.Fprintln(w, "apply", f.Name)
	}
	for _, obj := range f.objects {
		if kindOf(obj) == kindCRD {
			fmt.Fprintln(w, "kubectl wait --for=condition=Established --timeout=2m", kubectlArgs(obj))
		}
	}
	for _, o := range f.owned {
		fmt.Fprintln(w, "kubectl patch", kubectlArgs(o.dependent), "--type merge --patch", o.patch())
	}
}

// patch returns a shell word that expands to a merge patch with the owners' UIDs in the cluster.
func (o ownership) patch() string {
	var refs []string
	for i, ref := range o.refs {
		ref.UID = ""
		text, _ := json.Marshal(ref) // only strings and booleans: cannot fail
		before, after, _ := strings.Cut(string(text), `"uid":""`)
		uidInCluster := `"$(uid ` + kubectlArgs(o.owners[i]) + `)"`
		refs = append(refs, shellword.Quote(before+`"uid":"`)+uidInCluster+shellword.Quote(`"`+after))
	}
	return shellword.Quote(`{"metadata":{"ownerReferences":[`) + strings.Join(refs, ",") + shellword.Quote("]}}")
}

// kubectlArgs returns the shell words that select an object. They name its version, so that no
// conversion webhook is needed.
func kubectlArgs(obj *object) string {
	gvk := obj.GroupVersionKind()
	args := shellword.Quote(gvk.Kind + "." + gvk.Version + "." + gvk.Group + "/" + obj.GetName())
	if namespace := obj.GetNamespace(); namespace != "" {
		args += " --namespace " + shellword.Quote(namespace)
	}
	return args
}
