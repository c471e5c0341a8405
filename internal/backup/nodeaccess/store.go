package nodeaccess

import (
	"github.com/holdfast-dev/holdfast/internal/backup/storefile"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// ReadStore checks and summarizes a copy of the store. podSecurity is the node's setting security.podSecurity.
func ReadStore(path, podSecurity string) (storefile.Contents, error) {
	if err := etcdstore.CheckSnapshot(path); err != nil {
		return storefile.Contents{}, err
	}
	return storefile.Read(path, podSecurity)
}

// ObjectsOf returns what a store says about volumes.
func ObjectsOf(store storefile.Contents) claimdata.Objects {
	return claimdata.Objects{Claims: store.Claims, Volumes: store.Volumes, Writable: store.Host.Writable, WritableSince: store.WritableSince, Mounts: store.Mounts}
}
