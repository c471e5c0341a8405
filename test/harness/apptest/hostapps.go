package apptest

import (
	"embed"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

//go:embed hostapps/*.yaml
var hostApps embed.FS

// HostDataDir is where the containers of [HostApps] mount the owner's data, and nothing else.
const HostDataDir = "/data/"

// HostApps returns the manifests of applications that touch the host, by name. Each has one workload of that name, whose
// first container is "main". The owner's data is below the directory host, and stick is the path of a device.
//
// The caller provides the directories disk/media, disk/downloads, disk/wiki, srv/photos and zigbee.
func HostApps(t *testing.T, host, stick string) map[string]string {
	t.Helper()
	entries, err := hostApps.ReadDir("hostapps")
	testkit.Must(t, err)
	apps := map[string]string{}
	for _, e := range entries {
		text, err := hostApps.ReadFile("hostapps/" + e.Name())
		testkit.Must(t, err)
		apps[strings.TrimSuffix(e.Name(), ".yaml")] = strings.NewReplacer("/HOST", host, "/dev/STICK", stick).Replace(string(text))
	}
	return apps
}
