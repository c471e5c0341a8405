package main

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// serve stores the parameter of POST /?record=, and reports all records on GET. The names of its
// files start with prefix, so that two applications can share a directory.
//
// A record is stored twice: as a line of the log, and as the name of an empty file, its marker. A
// volume that was replaced only in part has records that lack one of the two.
func serve(revisionArg, prefix string) error {
	revision, err := strconv.Atoi(revisionArg)
	if err != nil {
		return err
	}
	logPath := "/data/" + prefix + "records"
	overlapPath := "/data/" + prefix + "overlap"
	markerPrefix := "/data/" + prefix + "marker-"

	log, err := os.OpenFile(logPath, os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	dir, err := os.Open("/data")
	if err != nil {
		return err
	}
	// The file outlives an overlap that no request sees.
	if err := syscall.Flock(int(log.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return errors.Join(err, os.WriteFile(overlapPath, nil, 0o644))
	}
	store := func(record string) error {
		if err := os.WriteFile(markerPrefix+url.PathEscape(record), nil, 0o644); err != nil {
			return err
		}
		if _, err := fmt.Fprintln(log, record); err != nil {
			return err
		}
		if err := log.Sync(); err != nil {
			return err
		}
		return dir.Sync()
	}

	process := rand.Text()
	http.HandleFunc("GET /", func(w http.ResponseWriter, _ *http.Request) {
		content, err := os.ReadFile(logPath)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_, errOverlap := os.Stat(overlapPath)
		_ = json.NewEncoder(w).Encode(map[string]any{ // the client notices a failure
			"process":  process,
			"revision": revision,
			"records":  strings.Fields(string(content)),
			"markers":  markers(markerPrefix),
			"overlap":  errOverlap == nil,
		})
	})
	http.HandleFunc("POST /", func(w http.ResponseWriter, r *http.Request) {
		if err := store(r.FormValue("record")); err != nil {
			http.Error(w, err.Error(), http.StatusInsufficientStorage)
		}
	})
	return http.ListenAndServe(":8080", nil)
}

// markers returns the records that have a marker.
func markers(prefix string) []string {
	paths, _ := filepath.Glob(prefix + "*") // the pattern is valid
	var records []string
	for _, path := range paths {
		record, _ := url.PathUnescape(strings.TrimPrefix(path, prefix)) // serve has escaped it
		records = append(records, record)
	}
	return records
}

// webhook admits every request. GET /?address= reports whether it can connect there.
func webhook() error {
	http.HandleFunc("POST /", func(w http.ResponseWriter, r *http.Request) {
		var review struct{ Request struct{ UID string } }
		if err := json.NewDecoder(r.Body).Decode(&review); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		fmt.Fprintf(w, `{"apiVersion":"admission.k8s.io/v1","kind":"AdmissionReview","response":{"uid":%q,"allowed":true}}`, review.Request.UID)
	})
	http.HandleFunc("GET /", func(w http.ResponseWriter, r *http.Request) {
		host, port, _ := net.SplitHostPort(r.FormValue("address")) // the lookup rejects an empty host
		addresses, err := net.DefaultResolver.LookupHost(r.Context(), host)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		dialer := net.Dialer{Timeout: 500 * time.Millisecond}
		conn, err := dialer.DialContext(r.Context(), "tcp", net.JoinHostPort(addresses[0], port))
		if err == nil {
			conn.Close()
		}
		fmt.Fprint(w, err == nil)
	})
	failed := make(chan error, 2)
	go func() { failed <- http.ListenAndServe(":8080", nil) }()
	go func() { failed <- http.ListenAndServeTLS(":8443", "/tls/tls.crt", "/tls/tls.key", nil) }()
	return <-failed
}
