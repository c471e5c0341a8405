package provisionercmd

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"os/signal"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

func newDisksUnbind(m *host) *cobra.Command {
	return &cobra.Command{
		Use:   "unbind VOLUME",
		Short: "Delete a stale PersistentVolume and replace its claim, without erasing anything",
		Long: `Deletes a PersistentVolume that "holdfast status" reports as stale, or whose directory
is gone. No data is erased. Other PersistentVolumes are rejected.

Its claim is replaced by an unbound one, which gets the data that is kept for its name,
or else an empty volume. The claim's pods are deleted if a controller will recreate them.`,
		Example: "  holdfast disks unbind local-pv-1a2b3c4d",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := cli.NeedRoot(cmd); err != nil {
				return err
			}
			if err := m.connect(); err != nil {
				return err
			}
			in, err := m.open()
			if err != nil {
				return err
			}
			api, err := coreClient(in)
			if err != nil {
				return err
			}
			// Read before the verdict, so that the deletions cannot hit a successor of the same name.
			pv, errGet := api.PersistentVolumes().Get(cmd.Context(), path.Base(args[0]), metav1.GetOptions{}) // kubectl prints pv/NAME
			if errGet != nil && !apierrors.IsNotFound(errGet) {
				return errGet
			}
			entries, err := m.node.Entries(cmd.Context())
			if err != nil {
				return err
			}
			entries = slices.DeleteFunc(entries, func(e lifecycle.Status) bool { return e.Code != health.VolumeStale && e.Code != health.VolumeVanished })
			out := cli.Escape(cmd.OutOrStdout())
			if errGet != nil {
				return reportMissing(out, path.Base(args[0]), entries)
			}
			if !slices.ContainsFunc(entries, func(e lifecycle.Status) bool { return e.PV == pv.Name }) {
				return fmt.Errorf("PersistentVolume %s is not stale, nor is its directory gone: deleting its claim could erase data", pv.Name)
			}
			ctx, stop := uninterruptible(cmd.Context())
			defer stop()
			return unbind(ctx, api, pv, out)
		},
	}
}

// reportMissing handles a name that no PersistentVolume has. While others are stale, it is more likely
// a mistake, such as a claim's name, than a repeated command.
func reportMissing(out io.Writer, name string, stale []lifecycle.Status) error {
	var others []string
	for _, e := range stale {
		if e.PV != "" && e.PV != name { // the entries may lag behind the API
			others = append(others, fmt.Sprintf("%s (claim %s)", e.PV, cmp.Or(e.Claim, "none")))
		}
	}
	if len(others) > 0 {
		return fmt.Errorf("PersistentVolume %s does not exist; these can be unbound: %s", name, strings.Join(others, ", "))
	}
	fmt.Fprintf(out, "PersistentVolume %s does not exist; there is nothing to do\n", name)
	return nil
}

// unbindTimeout limits the time for which the command ignores Ctrl-C.
const unbindTimeout = time.Minute

// uninterruptible keeps Ctrl-C, a lost terminal and a closed pipe from terminating the process until
// stop is called. Between the deletion of a claim and its creation, the process has the only copy.
func uninterruptible(parent context.Context) (_ context.Context, stop func()) {
	ignored := make(chan os.Signal, 1)
	signal.Notify(ignored, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(parent), unbindTimeout)
	return ctx, func() {
		cancel()
		signal.Stop(ignored)
	}
}

// unbind deletes the claim first. A claim that outlives its PersistentVolume may be given the data,
// and its deletion would then count as giving that up.
func unbind(ctx context.Context, api typedv1.CoreV1Interface, pv *corev1.PersistentVolume, out io.Writer) error {
	claim, err := boundClaim(ctx, api, pv)
	if err != nil {
		return err
	}
	if claim != nil {
		if err := deleteClaim(ctx, api, claim, out); err != nil {
			return err
		}
	}
	if err := api.PersistentVolumes().Delete(ctx, pv.Name, *metav1.NewPreconditionDeleteOptions(string(pv.UID))); ignoreGone(err) != nil {
		return fmt.Errorf("delete PersistentVolume %s: %w", pv.Name, err)
	}
	fmt.Fprintf(out, "PersistentVolume %s is deleted\n", pv.Name)
	if claim == nil || claim.DeletionTimestamp != nil || lifecycle.Ephemeral(claim) {
		return nil
	}
	if err := recreateClaim(ctx, api, claim); err != nil {
		return fmt.Errorf("create claim %s/%s again: %w; create it manually", claim.Namespace, claim.Name, err)
	}
	fmt.Fprintf(out, "claim %s/%s is created again\n", claim.Namespace, claim.Name)
	return nil
}

// boundClaim returns the claim that pv names if that is bound to pv, or else nil.
func boundClaim(ctx context.Context, api typedv1.CoreV1Interface, pv *corev1.PersistentVolume) (claim *corev1.PersistentVolumeClaim, err error) {
	if ref := pv.Spec.ClaimRef; ref != nil {
		claim, err = api.PersistentVolumeClaims(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
		if err != nil || claim.Spec.VolumeName != pv.Name {
			return nil, ignoreGone(err)
		}
	}
	return claim, nil
}

// deleteClaim does not wait for the claim's pods, which cannot have started, and which may be static.
func deleteClaim(ctx context.Context, api typedv1.CoreV1Interface, claim *corev1.PersistentVolumeClaim, out io.Writer) error {
	claims := api.PersistentVolumeClaims(claim.Namespace)
	pods, err := api.Pods(claim.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list pods: %w", err)
	}
	if err = claims.Delete(ctx, claim.Name, *metav1.NewPreconditionDeleteOptions(string(claim.UID))); err == nil {
		patch := fmt.Appendf(nil, `{"metadata":{"uid":%q,"finalizers":null}}`, claim.UID)
		_, err = claims.Patch(ctx, claim.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	}
	if ignoreGone(err) != nil {
		return fmt.Errorf("delete claim %s/%s: %w", claim.Namespace, claim.Name, err)
	}
	fmt.Fprintf(out, "claim %s/%s is deleted\n", claim.Namespace, claim.Name)
	for _, pod := range pods.Items {
		if !recreatedWith(&pod, claim.Name) {
			continue
		}
		if err := api.Pods(pod.Namespace).Delete(ctx, pod.Name, *metav1.NewPreconditionDeleteOptions(string(pod.UID))); ignoreGone(err) != nil {
			return fmt.Errorf("delete pod %s/%s: %w", pod.Namespace, pod.Name, err)
		}
		fmt.Fprintf(out, "pod %s/%s is deleted\n", pod.Namespace, pod.Name)
	}
	return nil
}

// recreateClaim creates an unbound copy of a deleted claim, unless a manifest or a StatefulSet has
// been quicker. Helm would do so only at the next upgrade, and nothing would for kubectl.
func recreateClaim(ctx context.Context, api typedv1.CoreV1Interface, old *corev1.PersistentVolumeClaim) error {
	claim := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: old.Namespace, Name: old.Name, Labels: old.Labels, Annotations: maps.Clone(old.Annotations), OwnerReferences: old.OwnerReferences,
		},
		Spec: old.Spec,
	}
	claim.Spec.VolumeName = ""
	for _, key := range []string{
		helpers.AnnBindCompleted, helpers.AnnBoundByController, helpers.AnnSelectedNode,
		helpers.AnnStorageProvisioner, helpers.AnnBetaStorageProvisioner, lifecycle.AnnRecover,
	} {
		delete(claim.Annotations, key)
	}
	claims := api.PersistentVolumeClaims(old.Namespace)
	claim, err := claims.Create(ctx, claim, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		return nil
	}
	if err != nil {
		return err
	}
	// The fields return to their managers, whose next server-side apply would otherwise conflict.
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"uid": claim.UID, "managedFields": old.ManagedFields}})
	if err == nil {
		_, err = claims.Patch(ctx, claim.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	}
	return ignoreGone(err)
}

// recreatedWith reports whether pod uses a claim and has a controller that replaces it.
func recreatedWith(pod *corev1.Pod, claim string) bool {
	uses := slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == claim || v.Ephemeral != nil && pod.Name+"-"+v.Name == claim
	})
	return uses && metav1.GetControllerOfNoCopy(pod) != nil && !metav1.HasAnnotation(pod.ObjectMeta, corev1.MirrorPodAnnotationKey)
}

// ignoreGone ignores the errors for an object that is deleted, or replaced by one with another UID.
func ignoreGone(err error) error {
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) || apierrors.IsInvalid(err) {
		return nil
	}
	return err
}
