// Package datamove copies the volumes that the pending edit of an application moves, for "holdfast start --move-data".
//
// The agent says what to copy, and compares the result. The files pass through package claimdata, in the
// command's process. After a crash of either, the application stays stopped, its old volumes are unchanged, and the
// next run copies only the volumes that are not finished.
package datamove

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// A run is one call of Run.
type run struct {
	nodeaccess.Access
	application string
	agent       *control.Client
	session     *claimdata.Session
	progress    claimdata.Progress
}

// Run stops an application of a running node, and copies its data. It first checks all that can be checked while the
// application runs. The caller then starts the application.
func Run(ctx context.Context, in *instance.Instance, application string, overwrite bool, progress claimdata.Progress) error {
	agent := control.NewClient(in.ControlSocket())
	progress.Step("checking the edit of " + application + ", and pulling its images")
	plan, err := agent.PlanMove(ctx, application, overwrite)
	if err != nil {
		return err
	}

	return nodeaccess.With(in, func(a nodeaccess.Access) error {
		return a.WithClaims(ctx, progress, nil, func(session *claimdata.Session) error {
			r := run{Access: a, application: application, agent: agent, session: session, progress: progress}
			if err := r.prepare(ctx, plan.Moves); err != nil {
				return fmt.Errorf("application %s is unchanged: %w", application, err)
			}

			progress.Step("stopping application " + application)
			for _, other := range plan.Others {
				progress.Step(fmt.Sprintf("stopping application %s, which can write the same data; it starts again with %s", other, application))
			}
			moves, err := agent.BeginMove(ctx, application)
			if err != nil && ctx.Err() != nil {
				return fmt.Errorf("%w: application %s may be stopped; to continue, run the command again", context.Cause(ctx), application)
			} else if err != nil {
				return err
			}
			if err := r.copyAll(ctx, moves); err != nil {
				start := in.WithRootDir(shellword.Command("holdfast start", application))
				return fmt.Errorf("%w\nApplication %s is stopped, and its old volumes are unchanged. To continue, run %q. To run it on those again, run %q",
					err, application, start.Flag("--move-data"), start)
			}
			return nil
		})
	})
}

// prepare gives the new claims their volumes, and checks the copies.
func (r run) prepare(ctx context.Context, moves []control.Move) error {
	client, err := r.Client()
	if err != nil {
		return err
	}
	for _, m := range moves {
		if claim, _, isClaim := m.To.Claim(); isClaim && m.Directory == "" {
			if err := r.bind(ctx, client, claim, m.NewClaim); err != nil {
				return fmt.Errorf("claim %s: %w", claim, err)
			}
		}
	}

	copies, err := r.copiesOf(ctx, moves)
	if err != nil {
		return err
	}
	r.progress.Step("measuring the data")
	return r.session.CheckCopies(ctx, copies)
}

// copiesOf returns a copy for each move.
func (r run) copiesOf(ctx context.Context, moves []control.Move) ([]claimdata.Copy, error) {
	objects, err := r.Objects(ctx)
	if err != nil {
		return nil, err
	}
	r.session.SetObjects(objects)

	var copies []claimdata.Copy
	for _, m := range moves {
		target := m.To
		if m.Directory != "" {
			target = poddata.HostPath(m.Directory)
		}
		from, err := r.volumeAt(ctx, objects, m.From)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", m.From, err)
		}
		to, err := r.volumeAt(ctx, objects, target)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", m.To, err)
		}
		copies = append(copies, claimdata.Copy{From: from, To: to, Replace: m.Replace, Done: m.Done})
	}
	return copies, nil
}

// bindTimeout bounds the wait for a claim that names its PersistentVolume.
const bindTimeout = time.Minute

// bind gives a claim its volume. If described is not nil, it first creates the claim, and its namespace.
func (r run) bind(ctx context.Context, client kubernetes.Interface, name types.NamespacedName, described *control.NewClaim) error {
	claims := client.CoreV1().PersistentVolumeClaims(name.Namespace)
	if described != nil {
		namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name.Namespace}}
		if _, err := client.CoreV1().Namespaces().Create(ctx, namespace, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
			return err
		}
		meta := metav1.ObjectMeta{Name: name.Name, Labels: described.Labels, Annotations: described.Annotations}
		_, err := claims.Create(ctx, &corev1.PersistentVolumeClaim{ObjectMeta: meta, Spec: described.Spec}, metav1.CreateOptions{})
		if err != nil && !apierrors.IsAlreadyExists(err) { // Several moves may go to one claim.
			return err
		}
	}
	if err := r.session.Bind(ctx, client, r.Settings.NodeName, name.String(), nil); err != nil {
		return err
	}

	err := wait.PollUntilContextTimeout(ctx, 200*time.Millisecond, bindTimeout, true, func(ctx context.Context) (bool, error) {
		claim, err := claims.Get(ctx, name.Name, metav1.GetOptions{})
		return err == nil && claim.Status.Phase == corev1.ClaimBound, err
	})
	if errors.Is(err, context.DeadlineExceeded) {
		return errors.New(`it is not bound to its volume: see "holdfast status"`)
	}
	return err
}

func (r run) volumeAt(ctx context.Context, objects claimdata.Objects, l poddata.Location) (*claimdata.Volume, error) {
	if dir, isOnHost := l.HostPath(); isOnHost {
		return claimdata.HostDirectory(dir), nil
	}
	claim, subPath, _ := l.Claim()
	v, err := objects.Find(claim.String())
	if err != nil {
		return nil, err
	}
	return r.session.Subdirectory(ctx, v, subPath)
}

// copyAll makes the copies that are not done, one after the other.
func (r run) copyAll(ctx context.Context, moves []control.Move) error {
	copies, err := r.copiesOf(ctx, moves)
	if err != nil {
		return err
	}
	for i, m := range moves {
		if m.Done {
			r.progress.Step(fmt.Sprintf("%s has already been copied to %s", m.From, m.To))
			continue
		}

		r.progress.Step(fmt.Sprintf("copying %s to %s", m.From, m.To))
		if err := r.session.Copy(ctx, copies, i); err != nil {
			return err
		}
		if claim, _, isClaim := m.To.Claim(); isClaim && m.Directory == "" {
			_ = r.AcceptContents(ctx, claim.String()) // Without the annotation, a warning with a remedy may appear.
		}
		if err := r.agent.NoteCopy(ctx, r.application, m.To); err != nil {
			return err
		}
	}
	return nil
}
