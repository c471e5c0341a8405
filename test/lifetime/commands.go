package lifetime

import "fmt"

// Paths in the host.
const (
	rootDir     = "/var/lib/holdfast"
	manifestDir = rootDir + "/manifests"
	stagingDir  = rootDir + "/staging" // on the manifests' filesystem
	configFile  = "/var/lib/node.yaml"
	filesDir    = "/var/lib/files" // the image archive and the manifests that every node has
	poolDir     = "/var/lib/pool"
	disksDir    = "/var/lib/disks"
	hostDataDir = "/var/lib/data" // the static pod's data, and the hand-made volume
)

const enable = "systemctl enable --now --no-block holdfast"

func manifestFile(app string) string { return manifestDir + "/" + app + ".yaml" }

func backupFile(i int) string { return fmt.Sprintf("/var/lib/backups/%d.tar.gz", i) }

// useBinary selects the binary that the unit and the shell run: current or released.
func useBinary(version string) string {
	return "ln -sfn /var/lib/" + version + "/holdfast /var/lib/bin/holdfast"
}

// populate gives the root directory the image and the manifests that every node has.
func populate() []string {
	return []string{
		"mkdir -p " + manifestDir + " " + stagingDir + " " + rootDir + "/images",
		"cp -n " + filesDir + "/app.tar " + rootDir + "/images",
		"cp " + filesDir + "/*.yaml " + manifestDir,
		"sync -f " + rootDir,
	}
}

// until repeats a command until it succeeds. The step's timeout bounds it.
func until(command string) string { return "until " + command + "; do sleep 1; done" }

// writeFile replaces a file atomically and durably.
func writeFile(path, content string) string {
	return fmt.Sprintf("cat >%[1]s~ <<'EOF'\n%[2]sEOF\nsync %[1]s~\nmv %[1]s~ %[1]s\nsync -f %[1]s", path, content)
}

// write records an application's manifest, and returns the commands that write it.
func (m *model) write(name string, s spec) []string {
	m.manifests[name] = s
	return []string{writeFile(manifestFile(name), appNamed(name).manifest(s))}
}

func (m *model) writeConfig() string {
	config := fmt.Sprintf(`apiVersion: holdfast.dev/v1alpha1
kind: NodeConfiguration
nodeName: box
kubelet: {maxPods: %d}
disks:
  directoryClassMap:
    %s: {hostDir: %s/volumes, reclaimPolicy: Retain}
  storageClassMap:
    %s: {hostDir: %s, dirtyVolumePolicy: Wipe}
`, m.maxPods, classPool, poolDir, classDisk, disksDir)
	if !m.released && !m.noFeature {
		config += "snapshots: {interval: 20s}\n"
	}
	return writeFile(configFile, config)
}
