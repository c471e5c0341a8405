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
	addGroup(root, "Everyday commands:",
		newStatus(g),
		newLogs(g),
		newTop(g),
		newCheck(g),
		newWait(g),
		newRestart(g),
		newUpdate(g),
		newHistory(g),
		newRollback(g),
		newStop(g),
		newStart(g),
		newKubectl(g),
	)
	addGroup(root, "Node:",
		newUp(g),
		newDown(g),
		newDoctor(g),
		newInstall(),
		newUninstall(g),
		newKubeconfig(g),
		newEncryption(g),
	)
	addGroup(root, "Applications and images:",
		newDiff(g),
		newSources(g),
		newPause(g),
		newResume(g),
		newRun(g),
		newHelm(g),
		newImage(g),
	)
	addGroup(root, "Backups:",
		newBackup(g),
		newRestore(g),
		newBackupFile(g),
		newSnapshots(g),
		newRestic(g),
	)
	addGroup(root, "Volumes:",
		provisionercmd.NewDisks(g.open, nodeconfig.SavedGate),
		newVolume(g),
	)
	addGroup(root, "Monitoring:",
		newDashboard(g),
		newNotify(g),
		newMetrics(g),
	)
	addGroup(root, "Clusters:",
		newExport(g),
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
		newHostShutdown(g),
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
