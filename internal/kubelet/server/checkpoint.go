package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"time"
)

// maxCheckpoint bounds the duration of one checkpoint.
const maxCheckpoint = time.Hour

// checkpoints writes a container's state to a file, or fails if the runtime does not support that.
// A timeout of 0 means the runtime's default.
type checkpoints interface {
	CheckpointContainer(ctx context.Context, id, file string, timeout time.Duration) error
}

// serveCheckpoint handles /checkpoint. It makes the runtime checkpoint a container and responds
// with the file's path.
func (s *Server) serveCheckpoint(w http.ResponseWriter, r *http.Request) {
	timeout, err := checkpointTimeout(r.URL.Query()["timeout"])
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound) // as upstream
		return
	}

	target, ok := s.find(w, r)
	if !ok {
		return
	}
	id, ok := target.runningID(w)
	if !ok {
		return
	}

	// The file name follows upstream.
	file := filepath.Join(s.cfg.CheckpointDir, fmt.Sprintf("checkpoint-%s_%s-%s-%s.tar",
		target.pod.Name, target.pod.Namespace, target.container, time.Now().Format(time.RFC3339)))
	err = os.MkdirAll(s.cfg.CheckpointDir, 0o700)
	if err == nil {
		err = s.cfg.Checkpoints.CheckpointContainer(r.Context(), id, file, timeout)
	}
	if err != nil {
		http.Error(w, fmt.Sprintf("checkpointing of %s/%s/%s failed (%v)", target.pod.Namespace, target.pod.Name, target.container, err),
			http.StatusInternalServerError)
		return
	}
	s.writeJSON(w, map[string][]string{"items": {file}})
}

// checkpointTimeout parses the timeout parameter, in seconds. The last value wins.
func checkpointTimeout(given []string) (time.Duration, error) {
	if len(given) == 0 {
		return 0, nil
	}
	seconds, err := strconv.ParseInt(given[len(given)-1], 10, 64)
	if err != nil || seconds < 0 {
		return 0, errors.New("cannot parse value of timeout parameter")
	}
	return time.Duration(min(seconds, int64(maxCheckpoint/time.Second))) * time.Second, nil
}
