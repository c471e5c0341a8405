package datacheck

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// copyRemedy continues a remedy with the commands that copy data to its new location. It returns "" if there are none.
func (s *stores) copyRemedy(ctx context.Context, e Edit, from, to poddata.Location) string {
	commands := s.copyCommands(ctx, from, to)
	if len(commands) == 0 {
		return ""
	}
	name := shellword.Quote(e.Application)
	commands = slices.Concat([]string{"holdfast stop " + name}, commands, []string{"holdfast start " + name})
	return `; or, to copy the data, run "` + strings.Join(commands, `", "`) + `"`
}

func (s *stores) copyCommands(ctx context.Context, from, to poddata.Location) []string {
	source, hasSource := s.dirs.Resolve(from).HostPath()
	target, hasTarget := s.dirs.Resolve(to).HostPath()
	oldClaim, oldPart, isFromClaim := from.Claim()
	newClaim, newPart, isToClaim := to.Claim()

	var export string
	switch old := s.inspect(ctx, from); {
	case old == absent:
		return nil
	case hasSource && hasTarget:
		return copyOnHost(source, target, old)
	case hasTarget || !isToClaim:
		return nil
	case isFromClaim && oldPart == newPart:
		export = "holdfast volume export " + oldClaim.String()
	case hasSource && newPart == "":
		export = fmt.Sprintf("tar --acls --xattrs --sparse -cC %s .", shellword.Quote(source))
	default:
		return nil
	}
	return append(s.createClaim(ctx, newClaim), export+" | holdfast volume import "+newClaim.String())
}

func copyOnHost(source, target string, old contents) []string {
	from, to := shellword.Quote(source), shellword.Quote(target)
	switch inner, isInner := strings.CutPrefix(target, source+"/"); {
	case old == nonDir:
		return []string{"mkdir -p " + shellword.Quote(path.Dir(target)), fmt.Sprintf("cp -aT %s %s", from, to)}
	case isInner: // cp does not copy a directory into itself
		return []string{"mkdir -p " + to, fmt.Sprintf("tar -cC %s --exclude=%s . | tar -xpC %s", from, shellword.Quote("./"+inner), to)}
	default:
		return []string{"mkdir -p " + to, fmt.Sprintf("cp -a %s/. %s", from, to)}
	}
}

// createClaim returns the commands that create a new claim ahead of its edit, with the fields that cannot change later.
func (s *stores) createClaim(ctx context.Context, name types.NamespacedName) []string {
	if s.live[name] != nil {
		return nil
	}
	var commands []string
	if _, err := s.checker.Cluster.Client.CoreV1().Namespaces().Get(ctx, name.Namespace, metav1.GetOptions{}); apierrors.IsNotFound(err) {
		commands = append(commands, "holdfast kubectl create namespace "+name.Namespace)
	}

	spec := s.claims[name].Spec
	fields := fmt.Sprintf("accessModes: %s, resources: {requests: {storage: %s}}",
		strings.ReplaceAll(fmt.Sprint(spec.AccessModes), " ", ", "), spec.Resources.Requests.Storage())
	if spec.StorageClassName != nil {
		fields += ", storageClassName: " + cmp.Or(*spec.StorageClassName, "''")
	}
	if ptr.Deref(spec.VolumeMode, "") == v1.PersistentVolumeBlock {
		fields += ", volumeMode: Block"
	}
	claim := fmt.Sprintf("{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s, namespace: %s}, spec: {%s}}", name.Name, name.Namespace, fields)
	return append(commands, "echo "+shellword.Quote(claim)+" | holdfast kubectl create -f -")
}
