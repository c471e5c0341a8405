package main

import (
	"archive/tar"
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"
)

// serveRegistry serves the image of app.tar in dir, under any name and any tag but "typo". While dir has a
// file tag-moved, the tag latest names the image of broken.tar. The directory neighbour is served as files.
func serveRegistry(dir string) error {
	blobs := map[string][]byte{}
	good, err := readImage(filepath.Join(dir, "app.tar"), blobs)
	if err != nil {
		return err
	}
	broken, err := readImage(filepath.Join(dir, "broken.tar"), blobs)
	if err != nil {
		return err
	}

	serve := func(w http.ResponseWriter, r *http.Request, digest string) {
		w.Header().Set("Docker-Content-Digest", digest)
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(blobs[strings.TrimPrefix(digest, "sha256:")]))
	}
	http.Handle("/neighbour/", http.FileServer(http.Dir(dir)))
	http.HandleFunc("/v2/{$}", func(http.ResponseWriter, *http.Request) {})
	http.HandleFunc("/v2/{name}/blobs/{digest}", func(w http.ResponseWriter, r *http.Request) { serve(w, r, r.PathValue("digest")) })
	http.HandleFunc("/v2/{name}/manifests/{reference}", func(w http.ResponseWriter, r *http.Request) {
		manifest := good
		switch r.PathValue("reference") {
		case "typo":
			http.NotFound(w, r)
			return
		case broken.Digest:
			manifest = broken
		case "latest":
			if _, err := os.Stat(filepath.Join(dir, "tag-moved")); err == nil {
				manifest = broken
			}
		}
		w.Header().Set("Content-Type", manifest.MediaType)
		serve(w, r, manifest.Digest)
	})
	return http.ListenAndServe("127.0.0.1:5000", nil)
}

type descriptor struct{ MediaType, Digest string }

// readImage adds the files of an OCI archive to files, by their base names, and returns its only manifest.
func readImage(archive string, files map[string][]byte) (descriptor, error) {
	file, err := os.Open(archive)
	if err != nil {
		return descriptor{}, err
	}
	defer file.Close()
	for entries := tar.NewReader(file); ; {
		header, err := entries.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err == nil {
			files[path.Base(header.Name)], err = io.ReadAll(entries)
		}
		if err != nil {
			return descriptor{}, err
		}
	}

	var index struct{ Manifests []descriptor }
	if err := json.Unmarshal(files["index.json"], &index); err != nil {
		return descriptor{}, err
	}
	return index.Manifests[0], nil
}

// fillStore behaves like a controller: it retries until the store has no more space to reclaim.
func fillStore(root string) error {
	pki := filepath.Join(root, "pki")
	certificate, errPair := tls.LoadX509KeyPair(filepath.Join(pki, "admin.crt"), filepath.Join(pki, "admin.key"))
	ca, errCA := os.ReadFile(filepath.Join(pki, "ca.crt"))
	if err := errors.Join(errPair, errCA); err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	client := http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{certificate}}}}
	body := `{"metadata":{"generateName":"ballast-","labels":{"ballast":""}},"data":{"a":"` + strings.Repeat("x", 1e6) + `"}}`
	const url = "https://127.0.0.1:6443/api/v1/namespaces/default/configmaps"
	for attempt, rejections := 0, 0; attempt < 1000; attempt++ {
		response, err := client.Post(url, "application/json", strings.NewReader(body)) //nolint:noctx // the step's timeout kills the process
		if err != nil {
			return err
		}
		response.Body.Close()
		if response.StatusCode != http.StatusInsufficientStorage {
			rejections = 0
			continue
		}
		if rejections++; rejections == 3 {
			return nil
		}
		<-time.After(2 * time.Second)
	}
	return fmt.Errorf("%s accepts everything", url)
}
