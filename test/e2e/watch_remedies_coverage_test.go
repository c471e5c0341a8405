package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// withoutCommand has the codes whose remedy is only advice. The helpers that wait for a problem verify that.
var withoutCommand = strings.Fields(`
	AuditLogFailing BackupIncomplete BackupLarge BackupNotIncremental BackupRetentionFailed BindAddressMissing CPUPinningFailed CPUsNotExclusive CertificateInvalid CheckpointFailed
	ChecksSkipped ClaimFrozen ClaimNotExpanded DNSDown DNSForwardingFailing DRACheckpointDamaged DataLeftBehind
	DependencyNotReady DeviceCheckpointDamaged EncryptionIncomplete EventsRejected ExportRecordDamaged FieldContested GracefulShutdownUnavailable
	HelmChartNotRendered HelmReleaseFailed HelmRemovalPending HelmSchemaSkipped HistoryNotSaved HostPathNotBackedUp ImageArchiveInvalid ImageCleanupFailed
	ImageListFailed IneffectiveField IngressCertificateExpiring IngressCertificateMissing IngressServiceMissing
	IngressWithoutController LoadBalancerIPUnavailable LogFlood ManifestSuspicious MemoryNearLimit MirrorPodFailed MountFailed
	NetworkPolicyFailed NetworkPolicyNotEnforced NetworkPolicyUnguarded NodeNotReady NodeUnhealthy NodeUpdateRejected OutOfMemory
	PlaintextSecrets PluginNotRegistered PodConflict PodNetworkContested PodSyncFailed PodUnschedulable PortClosedByFirewall ProbeCannotRun PruneFailed
	ReadinessFlapping ReservedCPUsUnavailable ResizeDeferred ResizeInfeasible RolloutSharesData RunningFromCheckpoint RunsOverlap
	RuntimeDatabaseReset RuntimeDown ScrapeFailing ServicePortInUse ServiceRangeOverlaps ServiceRulesFailed ServiceWithoutEndpoints
	SourceUnreadable StandardPathUnavailable StaticPodNotStopped StatusIncomplete StoreDiskFull StoreFull StoreWritesHeavy TargetPortMissing TargetPortRefused
	VolumeFilling VolumeFillsDisk VolumeFull VolumeHeld VolumeOverSize VolumeQuotaLost WatchFailing`)

// TestEveryRemedyIsRun checks that each problem code has a test that runs its remedy, or is listed above.
func TestEveryRemedyIsRun(t *testing.T) {
	run := namesIn(t, "*_test.go", `\b(?:followRemedy|repair|repairAfter|awaitEnd|remedyOf|dashboardRemedyOf)\((?:n, )?health\.(\w+)`)
	for _, code := range namesIn(t, "../../internal/lib/health/known.go", `\t(\w+),`) {
		listed := slices.Contains(withoutCommand, code)
		switch tested := slices.Contains(run, code); {
		case tested && listed:
			t.Errorf("a test runs the remedy of %s: remove the code from this file", code)
		case !tested && !listed:
			t.Errorf("no test runs the remedy of %s: call repair or followRemedy, or list the code in this file if it has no command", code)
		}
	}
}

// namesIn returns the first group of each match of an expression in some files.
func namesIn(t *testing.T, files, expression string) (names []string) {
	t.Helper()
	paths, err := filepath.Glob(files)
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range regexp.MustCompile(expression).FindAllSubmatch(text, -1) {
			names = append(names, string(match[1]))
		}
	}
	if len(names) == 0 {
		t.Fatalf("nothing in %s matches %s", files, expression)
	}
	return names
}
