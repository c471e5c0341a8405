package clusternode

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// imageCredentials returns the node's own pull secret. It is read again for each pull, from the
// paths that upstream's kubelet searches ("Configuring nodes to authenticate to a private registry"
// in the Kubernetes documentation). The first file that exists is used.
func (n *Node) imageCredentials() ([]*v1.Secret, error) {
	home := os.Getenv("HOME")
	for _, format := range []struct {
		kind      v1.SecretType
		key, name string
		dirs      []string
	}{
		{v1.SecretTypeDockerConfigJson, v1.DockerConfigJsonKey, "config.json", []string{n.cfg.Root, ".", filepath.Join(home, ".docker"), "/.docker"}},
		{v1.SecretTypeDockercfg, v1.DockerConfigKey, ".dockercfg", []string{n.cfg.Root, ".", home, "/"}},
	} {
		for _, dir := range format.dirs {
			file := filepath.Join(dir, format.name)
			data, err := os.ReadFile(file)
			if errors.Is(err, fs.ErrNotExist) {
				continue
			}
			if err != nil {
				return nil, fmt.Errorf("read the node's credentials: %w", err)
			}
			return []*v1.Secret{{
				ObjectMeta: metav1.ObjectMeta{Name: file},
				Type:       format.kind,
				Data:       map[string][]byte{format.key: textfile.DecodeVerbatim(data)},
			}}, nil
		}
	}
	return nil, nil
}
