// Package walks schedules the directory walks that measure volumes and writable layers.
//
// Each filesystem has one queue for the walks that eviction depends on, and one for the others. A walk
// occupies its queue for one turn at most and then continues beside the next, so a huge tree or a dead disk
// delays no other directory for long. Calls that only wait, such as statfs or a CSI request, are not queued.
// Nor are the directories of logs: rotation leaves a few files in each, and a pod cannot add any.
//
// A walk runs in its caller's goroutine. All methods are safe for concurrent use.
package walks

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"
)

const (
	urgentTurn     = 250 * time.Millisecond
	backgroundTurn = 2 * time.Second
)

// A Queue identifies the walks that take turns.
type Queue struct {
	// Device is the filesystem's device number. 0 stands for the runtime's layers.
	Device uint64
	// Urgent is set if a storage limit or an eviction may wait for the result.
	Urgent bool
}

// A Scheduler schedules the walks of one node. The zero value is ready for use.
type Scheduler struct {
	shared singleflight.Group

	mu      sync.Mutex              // guards the fields below
	queues  map[Queue]chan struct{} // full during a turn
	results map[string]result       // by device and inode
	expired time.Time               // see Expire
}

// Do waits for a turn in a queue, and calls walk.
func (s *Scheduler) Do(ctx context.Context, q Queue, walk func() error) error {
	queue := s.queue(q)
	select {
	case queue <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}

	turn := backgroundTurn
	if q.Urgent {
		turn = urgentTurn
	}
	endTurn := sync.OnceFunc(func() { <-queue })
	defer endTurn()
	timer := time.AfterFunc(turn, endTurn)
	defer timer.Stop()
	return walk()
}

func (s *Scheduler) queue(q Queue) chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.queues == nil {
		s.queues = map[Queue]chan struct{}{}
	}
	if s.queues[q] == nil {
		s.queues[q] = make(chan struct{}, 1)
	}
	return s.queues[q]
}

const (
	// restPerFile limits the walks of a tree to about 0.03 % of a CPU: a file takes some 3 µs, and a tree of
	// 100,000 files then rests for 17 minutes. The count is used rather than the duration of the walk, which
	// on a busy host is mostly waiting.
	restPerFile = 10 * time.Millisecond
	// busyRestPerFile applies once the usage of the filesystem has changed, which the tree may have caused.
	busyRestPerFile = restPerFile / 20
	maxRest         = 30 * time.Minute
)

// Rest returns the time between two walks of a tree, if neither is urgent.
func Rest(files uint64, filesystemChanged bool) time.Duration {
	perFile := restPerFile
	if filesystemChanged {
		perFile = busyRestPerFile
	}
	return min(time.Duration(files)*perFile, maxRest)
}
