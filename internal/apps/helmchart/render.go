package helmchart

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
)

// A Version is the documents of an application, with the digest of each of its releases.
type Version struct {
	Documents []manifest.Document
	Digests   map[string]string
	// Restore is [Goal.Restore].
	Restore bool
}

// Digests returns, for each release of an application's documents, a digest that changes with everything that
// must cause an upgrade. It is "" while the values are incomplete. Digests is safe for concurrent use.
func (c *Controller) Digests(ctx context.Context, docs []manifest.Document) (map[string]string, error) {
	digests := map[string]string{}
	for release, ch := range newChartSet(docs).charts {
		values, err := c.preview(ch, docs).loadValues(ctx)
		if _, incomplete := errors.AsType[*fieldError](err); err != nil && !incomplete {
			return nil, err
		}
		digests[release.String()] = values.digest
	}
	return digests, nil
}

// preview returns an operation that sees the Secrets and ConfigMaps among docs as if they were applied.
func (c *Controller) preview(ch *chart, docs []manifest.Document) *operation {
	return &operation{Controller: c, release: ch.release(), chart: ch, unapplied: docs}
}

// secret returns a Secret in the namespace of the HelmChart.
func (o *operation) secret(ctx context.Context, name string) (*corev1.Secret, error) {
	if d, ok := rollout.Find(o.unapplied, manifest.Key{Kind: "Secret", Namespace: o.chart.namespace(), Name: name}); ok {
		// The applier reports a Secret that cannot be decrypted, and the applied version stays in use.
		if secret, err := o.cfg.Applier.Secret(d); err == nil {
			return secret, nil
		}
	}
	return o.core.Secrets(o.chart.namespace()).Get(ctx, name, metav1.GetOptions{})
}

// configMap returns a ConfigMap in the namespace of the HelmChart.
func (o *operation) configMap(ctx context.Context, name string) (*corev1.ConfigMap, error) {
	d, _ := rollout.Find(o.unapplied, manifest.Key{Kind: "ConfigMap", Namespace: o.chart.namespace(), Name: name})
	if configMap, ok := d.Object.(*corev1.ConfigMap); ok {
		return configMap, nil
	}
	return o.core.ConfigMaps(o.chart.namespace()).Get(ctx, name, metav1.GetOptions{})
}

// Render returns the edit between two versions of an application, with the objects of its releases in place
// of their documents. It returns a problem if a chart cannot be rendered, or would replace the passwords of its
// data. It is safe for concurrent use.
func (c *Controller) Render(ctx context.Context, from, to Version) (rollout.Edit, *manifest.Problem) {
	edit := rollout.Edit{Rendered: sets.New[manifest.Key]()}
	_, edit.Before = Split(from.Documents)
	_, edit.After = Split(to.Documents)

	for release, ch := range newChartSet(from.Documents).charts {
		before, _, err := c.preview(ch, nil).stored(ctx, from.Digests[release.String()])
		if err != nil {
			return edit, new(problemOf(ch.doc, err))
		}
		edit.Before = append(edit.Before, before.documents(c.cfg.Parser, ch, nil)...)
	}

	for release, ch := range newChartSet(to.Documents).charts {
		op := c.preview(ch, to.Documents)
		digest := to.Digests[release.String()]
		op.goal.Digest = digest // for its pin
		after, found, err := op.stored(ctx, digest)
		reusable := found && (to.Restore || digest == from.Digests[release.String()])
		if err == nil && !reusable {
			_, known := from.Digests[release.String()]
			after, err = op.renderNext(ctx, &edit, known)
		}
		if err != nil {
			return edit, new(problemOf(ch.doc, err))
		}

		if hook := after.startedHook(); reusable && digest != from.Digests[release.String()] && op.history.last().digest == digest {
			edit.Hook = cmp.Or(edit.Hook, hook) // the edit has been applied already
		}
		if ch.spec.Timeout != nil {
			edit.Timeout = max(edit.Timeout, ch.timeout())
		}
		for _, d := range after.documents(c.cfg.Parser, ch, nil) {
			edit.After = append(edit.After, d)
			edit.Rendered.Insert(d.Key)
		}
	}
	return edit, nil
}

// stored reads the history of the release, and returns the newest revision that has a digest.
func (o *operation) stored(ctx context.Context, digest string) (c content, found bool, err error) {
	if o.history, err = o.reread(ctx); err != nil {
		return content{}, false, err
	}
	for _, r := range slices.Backward(o.history) {
		if r.digest == digest && digest != "" {
			c, err = o.contentOf(ctx, r)
			return c, true, err
		}
	}
	return content{}, false, nil
}

// renderNext returns the revision that Helm would create next, and adds its hooks to edit. known is set if the
// applied version has the release too.
func (o *operation) renderNext(ctx context.Context, edit *rollout.Edit, known bool) (content, error) {
	// Helm rejects the dry run of an upgrade while another command is at work.
	exists := o.history.isInstalled() && o.history.wasDeployed()
	o.step = stepInstall
	if exists && !o.history.last().isPending() {
		o.step = stepUpgrade
	}

	c, err := o.dryRun(ctx)
	// An installation that has never worked has nothing to lose. A new one may need the CRDs in its crds/.
	if err != nil && !exists && (known || applier.IsTransient(err.Error()) || rollout.SkipsPreflight(o.unapplied)) {
		o.cfg.Log.Debug("cannot render a new release", "name", o.release.String(), "err", err)
		err = ctx.Err()
	}
	if err == nil && !rollout.SkipsPreflight(o.unapplied) {
		err = c.checkTypes(o.cfg.Parser, o.chart)
	}

	edit.Opaque = edit.Opaque || !exists || slices.ContainsFunc(c.Hooks, hook.precedesUpgrade)
	for _, h := range c.Hooks {
		if h.isTask() && h.runsAt(stepUpgrade) {
			edit.Hook = "the hook " + h.Name
		}
		if h.isTask() && h.runsAt(o.step) {
			edit.HookTasks = append(edit.HookTasks, content{Manifest: h.Manifest}.documents(o.cfg.Parser, o.chart, nil)...)
		}
	}
	return c, err
}

// dryRun renders the operation's step in a workspace of its own.
func (o *operation) dryRun(ctx context.Context) (c content, err error) {
	if o.values, err = o.loadValues(ctx); err != nil {
		return content{}, err
	}
	if err := o.checkNamespace(ctx); err != nil {
		return content{}, err
	}
	err = o.inWorkspace(ctx, func() (err error) {
		c, err = o.renderStep(ctx)
		return err
	})
	return c, err
}

// inWorkspace calls f with a workspace, for Helm commands that change nothing.
func (o *operation) inWorkspace(ctx context.Context, f func() error) error {
	if err := o.renderings.Acquire(ctx, 1); err != nil {
		return err
	}
	defer o.renderings.Release(1)

	if err := o.createWorkspace(); err != nil {
		return err
	}
	err := f()
	return errors.Join(err, filetree.Remove(o.dir))
}

// renderStep renders the operation's step, and checks that an upgrade loses no password.
func (o *operation) renderStep(ctx context.Context) (content, error) {
	args, err := o.deployArgs(ctx, originCreated, string(o.step))
	if err != nil {
		return content{}, err
	}
	if o.step == stepInstall {
		return o.render(ctx, append(args, "--take-ownership"))
	}

	args = append(args, "--reset-values")
	c, err := o.render(ctx, args)
	isApplied := o.history.last().status == statusDeployed && o.history.last().digest == o.values.digest
	if err != nil || isApplied || rollout.SkipsPreflight(o.unapplied) {
		return c, err
	}
	return c, o.checkPasswords(ctx, args, c)
}

// render returns the revision that an installation or an upgrade would create.
func (o *operation) render(ctx context.Context, args []string) (content, error) {
	return o.revisionFrom(ctx, o.changeRelease, slices.Concat(args, []string{"--dry-run=server"}))
}

// revisionFrom passes the arguments of a dry run to helm, and returns the revision that the command prints. It fails
// if Helm could not store that revision.
func (w *workspace) revisionFrom(ctx context.Context, helm func(context.Context, ...string) error, args []string) (content, error) {
	var out bytes.Buffer
	w.stdout = &out
	defer func() { w.stdout = nil }()
	if err := helm(ctx, slices.Concat(args, []string{"--output=json"})...); err != nil {
		return content{}, err
	}

	var c content
	if err := json.Unmarshal(out.Bytes(), &c); err != nil {
		return content{}, fmt.Errorf("decode Helm's dry run: %w", err)
	}
	return c, checkRecordSize(out.Bytes())
}
