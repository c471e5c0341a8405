package main

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// serve appends the parameter of POST /?record= to a file, and reports the file on GET.
func serve(revisionArg string) error {
	revision, err := strconv.Atoi(revisionArg)
	if err != nil {
		return err
	}
	file, err := os.OpenFile("/data/records", os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	dir, err := os.Open("/data")
	if err != nil {
		return err
	}
	// The mark outlives an overlap that no request sees.
	if err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return errors.Join(err, os.WriteFile("/data/overlap", nil, 0o644))
	}
	process := rand.Text()
	http.HandleFunc("GET /", func(w http.ResponseWriter, _ *http.Request) {
		content, err := os.ReadFile("/data/records")
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_, errOverlap := os.Stat("/data/overlap")
		_ = json.NewEncoder(w).Encode(map[string]any{ // the client notices a failure
			"process": process, "revision": revision, "records": strings.Fields(string(content)), "overlap": errOverlap == nil,
		})
	})
	http.HandleFunc("POST /", func(w http.ResponseWriter, r *http.Request) {
		_, err := fmt.Fprintln(file, r.FormValue("record"))
		if err := errors.Join(err, file.Sync(), dir.Sync()); err != nil {
			http.Error(w, err.Error(), http.StatusInsufficientStorage)
		}
	})
	return http.ListenAndServe(":8080", nil)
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
