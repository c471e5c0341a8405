package holdfastcmd

import (
	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli/kubeletcmd"
	"github.com/holdfast-dev/holdfast/internal/cli/metricscmd"
	"github.com/holdfast-dev/holdfast/internal/cli/nodecleanupcmd"
	"github.com/holdfast-dev/holdfast/internal/cli/provisionercmd"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// addCommands adds every command to root, in the group in which --help lists it.
func addCommands(root *cobra.Command, g *global) {
	addGroup(root, "Run a node:",
		newUp(g),
		newDown(g),
		newRestart(g),
		newInstall(),
		newUninstall(g),
	)
	addGroup(root, "Deploy workloads:",
		newCheck(g),
		newDiff(g),
		newWait(g),
		newSources(g),
		newRun(g),
		newKubectl(g),
		newHelm(g),
		newKubeconfig(g),
		newImage(g),
		newExportImage(),
	)
	addGroup(root, "Operate applications:",
		newHistory(g),
		newRollback(g),
		newUpdate(g),
		newStop(g),
		newStart(g),
		newPause(g),
		newResume(g),
	)
	addGroup(root, "Monitor and troubleshoot:",
		newStatus(g),
		newLogs(g),
		newTop(g),
		newDashboard(g),
		newDoctor(g),
		newNotify(g),
		newMetrics(g),
	)
	addGroup(root, "Manage data:",
		provisionercmd.NewDisks(g.open, nodeconfig.SavedGate),
		newBackup(g),
		newBackupFile(g),
		newSnapshots(g),
		newRestore(g),
		newRestic(g),
		newVolume(g),
		newEncryption(g),
		newExport(g),
	)
	addGroup(root, "Run in a cluster:",
		kubeletcmd.New("holdfast kubelet"),
		provisionercmd.New("holdfast provisioner"),
		nodecleanupcmd.New("holdfast node-cleanup"),
		metricscmd.New("holdfast metrics-server"),
	)
	const other = "Other commands:"
	addGroup(root, other,
		newVersion(),
		newManPages(),
		newTryUpgrade(),
	)
	root.SetHelpCommandGroupID(other)
	root.SetCompletionCommandGroupID(other)
}

func addGroup(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, cmd := range commands {
		cmd.GroupID = title
		root.AddCommand(cmd)
	}
}
