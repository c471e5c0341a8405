package nodestate

import (
	"github.com/holdfast-dev/holdfast/internal/backup/storefile"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// ReadStore checks and summarizes a copy of the store.
func ReadStore(path string) (storefile.Contents, error) {
	if err := etcdstore.CheckSnapshot(path); err != nil {
		return storefile.Contents{}, err
	}
	return storefile.Read(path)
}

// ObjectsOf returns the claims and PersistentVolumes of a store.
func ObjectsOf(store storefile.Contents) claimdata.Objects {
	return claimdata.Objects{Claims: store.Claims, Volumes: store.Volumes}
}
