package provisionercmd

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

func newDisksUnbind(m *host) *cobra.Command {
	return &cobra.Command{
		Use:   "unbind VOLUME",
		Short: "Delete a stale PersistentVolume and its claim, without erasing anything",
		Long: `Deletes a PersistentVolume that "holdfast status" reports as stale, or whose directory
is gone, along with its claim. No data is erased. Other PersistentVolumes are rejected.

The claim's pods are deleted too if a controller will recreate them; the others wait.
A claim that is then created again gets the data that is kept for its name, or else an
empty volume.`,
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
			pv, err := api.PersistentVolumes().Get(cmd.Context(), args[0], metav1.GetOptions{})
			if apierrors.IsNotFound(err) {
				fmt.Fprintf(cli.Escape(cmd.OutOrStdout()), "PersistentVolume %s does not exist; there is nothing to do\n", args[0])
				return nil
			}
			if err != nil {
				return err
			}
			entries, err := m.node.Entries(cmd.Context())
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(entries, func(e lifecycle.Status) bool {
				return e.PV == pv.Name && (e.Code == health.VolumeStale || e.Code == health.VolumeVanished)
			}) {
				return fmt.Errorf("PersistentVolume %s is not stale, nor is its directory gone: deleting its claim could erase data", pv.Name)
			}
			return unbind(cmd.Context(), api, pv, cli.Escape(cmd.OutOrStdout()))
		},
	}
}

// unbind deletes the claim first. A claim that outlives its PersistentVolume may be given the data,
// and its deletion would then count as giving that up.
func unbind(ctx context.Context, api typedv1.CoreV1Interface, pv *corev1.PersistentVolume, out io.Writer) error {
	if ref := pv.Spec.ClaimRef; ref != nil {
		if err := deleteClaim(ctx, api, ref, pv.Name, out); err != nil {
			return err
		}
	}
	if err := api.PersistentVolumes().Delete(ctx, pv.Name, *metav1.NewPreconditionDeleteOptions(string(pv.UID))); ignoreGone(err) != nil {
		return fmt.Errorf("delete PersistentVolume %s: %w", pv.Name, err)
	}
	fmt.Fprintf(out, "PersistentVolume %s is deleted\n", pv.Name)
	return nil
}

// deleteClaim deletes the claim of that name if it is bound to volume. It does not wait for the
// claim's pods, which cannot have started, and which may be static.
func deleteClaim(ctx context.Context, api typedv1.CoreV1Interface, ref *corev1.ObjectReference, volume string, out io.Writer) error {
	claims := api.PersistentVolumeClaims(ref.Namespace)
	claim, err := claims.Get(ctx, ref.Name, metav1.GetOptions{})
	if err != nil || claim.Spec.VolumeName != volume {
		return ignoreGone(err)
	}
	pods, err := api.Pods(ref.Namespace).List(ctx, metav1.ListOptions{})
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
