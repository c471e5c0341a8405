package freeze

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/freezer"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/podcgroup"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// grantTimeout exceeds the time that the agent takes to freeze pods or give up.
const grantTimeout = 3 * time.Minute

// reportInterval is the shortest time between two reports of progress.
const reportInterval = 2 * time.Second

var errAgentExited = errors.New("the agent has exited: run the command again once the node is ready")

// A Client is the command's side of the protocol. It implements [claimdata.Agent].
type Client struct{ Instance *instance.Instance }

// Freeze denies the pods of the running node access to claims while use runs, and passes use the names of
// the pods that are frozen. The context of use is cancelled if the agent gives up. Freeze returns nil only
// if no pod could write to the claims before use returned.
func (c Client) Freeze(ctx context.Context, r claimdata.FreezeRequest, use func(ctx context.Context, frozen []string) error) error {
	s, err := open(ctx, c.Instance, request{Request: freezer.Request{
		Claim:       r.Claims[0],
		MoreClaims:  r.Claims[1:],
		Pods:        r.Pods,
		Exclusive:   r.Exclusive,
		KeepRunning: r.KeepRunning,
	}})
	if err != nil {
		return err
	}
	defer s.close()

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// The agent's second response either confirms that the freeze has lasted, or reports why it has ended
	// early.
	ended := make(chan error, 1)
	go func() {
		_, err := s.receive()
		cancel(err)
		if errors.Is(err, errAgentExited) {
			// The next agent would thaw the pods, but it may not start for a long time.
			err = errors.Join(err, thaw(context.WithoutCancel(ctx), c.Instance, s.pods))
		}
		ended <- err
	}()

	var reporter sync.WaitGroup
	reportCtx, stopReports := context.WithCancel(ctx)
	reporter.Go(func() { s.reportProgress(reportCtx, r.Activity) })
	errUse := use(ctx, podNames(s.pods))
	stopReports()
	reporter.Wait()

	// Closing the sending side ends the request. If that fails, receive reports the broken connection.
	_ = s.conn.CloseWrite()
	if err := <-ended; err != nil {
		return err
	}
	return errUse
}

// reportProgress sends a byte whenever activity has changed, until ctx is done.
func (s *session) reportProgress(ctx context.Context, activity func() uint64) {
	last := activity()
	for retry.Sleep(ctx, reportInterval) {
		if now := activity(); now != last {
			last = now
			_, _ = s.conn.Write([]byte{'\n'}) // receive reports a broken connection
		}
	}
}

func podNames(pods []Pod) (names []string) {
	for _, pod := range pods {
		names = append(names, pod.Name)
	}
	slices.Sort(names)
	return names
}

// Scratch makes the agent remove a scratch directory if this process is killed before it calls done.
func (c Client) Scratch(ctx context.Context, dir string) (done func(), err error) {
	s, err := open(ctx, c.Instance, request{Scratch: dir})
	if err != nil {
		return nil, err
	}
	return s.close, nil
}

// A session is a request that the agent has granted.
type session struct {
	conn      *net.UnixConn
	responses *json.Decoder
	pods      []Pod
	// node is the agent's node, at which the commands in errors are directed.
	node *instance.Instance
}

// open sends a request to the agent, and waits until the agent grants it.
func open(ctx context.Context, in *instance.Instance, r request) (*session, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", socket(in))
	if err != nil {
		return nil, fmt.Errorf(`the agent cannot freeze pods: %w (wait until the node is ready; after an upgrade, run %q)`,
			err, in.RestartCommand())
	}
	s := &session{conn: conn.(*net.UnixConn), responses: json.NewDecoder(conn), node: in}

	ctx, cancel := context.WithTimeoutCause(ctx, grantTimeout, errors.New(`the agent does not respond: see "holdfast status"`))
	defer cancel()
	stop := context.AfterFunc(ctx, s.close)
	if err = json.NewEncoder(conn).Encode(r); err == nil {
		s.pods, err = s.receive()
	}
	if !stop() { // ctx is done, and the connection is being closed.
		return nil, context.Cause(ctx)
	}
	if err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

func (s *session) close() { _ = s.conn.Close() } // nothing is buffered

// receive reads the agent's next response, and returns the frozen pods that the response names.
func (s *session) receive() ([]Pod, error) {
	var r response
	err := s.responses.Decode(&r)
	switch {
	case err != nil:
		return nil, errAgentExited
	case r.InUse:
		return nil, fmt.Errorf(`%s: stop the pods that use it: an application or one of its workloads with %q, `+
			`any other workload by scaling it to 0, a static pod by removing it from its file, or all with %q`,
			r.Error, s.node.WithRootDir(shellword.Command("holdfast stop")).Arg("NAME"), s.node.DownCommand())
	case r.Error != "":
		return nil, errors.New(r.Error)
	default:
		return r.Pods, nil
	}
}

func thaw(ctx context.Context, in *instance.Instance, pods []Pod) error {
	return forEachDriver(ctx, in, func(cgroups *podcgroup.Manager) (err error) {
		for _, pod := range pods {
			err = errors.Join(err, cgroups.Thaw(pod.UID))
		}
		return err
	})
}

// ThawAll thaws the pods of a node whose agent is stopped. Pods remain frozen if the agent was killed
// together with the command that froze them.
func ThawAll(ctx context.Context, in *instance.Instance) error {
	return forEachDriver(ctx, in, func(cgroups *podcgroup.Manager) error { return cgroups.ThawAll(ctx) })
}

// CheckNoPods returns an error if pods run on a node whose agent is stopped. Without an agent, nothing
// could prevent those pods from writing.
func CheckNoPods(ctx context.Context, in *instance.Instance) error {
	return forEachDriver(ctx, in, func(cgroups *podcgroup.Manager) error {
		uids, err := cgroups.List()
		if err != nil {
			return err
		}
		for _, uid := range uids {
			running, err := cgroups.HasProcesses(uid)
			if err != nil {
				return err
			}
			if running {
				return fmt.Errorf(`pods are running without an agent: stop them with %q, or start the agent with %q`,
					in.DownCommand(), in.UpCommand())
			}
		}
		return nil
	})
}

// forEachDriver calls use for the node's pod cgroups under each cgroup driver, because only the
// container runtime knows which driver applies.
func forEachDriver(ctx context.Context, in *instance.Instance, use func(*podcgroup.Manager) error) error {
	for _, driver := range []podcgroup.Driver{{}, {Systemd: true}} {
		cgroups, err := podcgroup.New(podcgroup.Config{
			Parent: in.CgroupParent(),
			Driver: func(context.Context) (podcgroup.Driver, error) { return driver, nil },
		})
		if err != nil {
			return err
		}
		if err := cgroups.Resolve(ctx); err != nil {
			return err
		}
		if err := use(cgroups); err != nil {
			return err
		}
	}
	return nil
}
