package runtimehost

import (
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/loopbackcert"
)

// StreamingCertificate returns the path of the PEM file with the certificate of containerd's server for exec, attach
// and port forwarding, or "" without [Config.StreamingTLS]. The file exists once containerd is ready.
func (h *Host) StreamingCertificate() string { return h.cfg.streamingPairFile() }

// streamingPairFile has the certificate and the key. It lasts until reboot, as containerd may.
func (c Config) streamingPairFile() string {
	if !c.StreamingTLS {
		return ""
	}
	return filepath.Join(c.RunDir, "streaming.pem")
}

// ensureStreamingPair returns the content of streamingPairFile, which it creates if necessary.
func (c Config) ensureStreamingPair() ([]byte, error) {
	if !c.StreamingTLS {
		return nil, nil
	}
	data, _ := os.ReadFile(c.streamingPairFile()) // An unreadable file is replaced like a damaged file.
	if _, err := tls.X509KeyPair(data, data); err == nil {
		return data, nil
	}

	pair, err := loopbackcert.New()
	if err != nil {
		return nil, fmt.Errorf("create the certificate of the streaming server: %w", err)
	}
	data = slices.Concat(pair.Cert, pair.Key)
	return data, atomicfile.Write(c.streamingPairFile(), data, 0o600)
}
