package e2e

import (
	"regexp"
	"slices"
	"testing"

	"resilver/watchdog/state"
)

// curedInTheLab are the conditions whose fixes TestCures runs on at least one engine.
var curedInTheLab = []state.ID{
	state.ThreadsStopped, state.ReceiverStopped, state.ApplierStopped, state.ApplierKilled, state.LockWait, state.Configuration, state.RelayLog, state.NotStarted,
	state.Ownership, state.Offline, state.RecoveryBlocked, state.RebuildBlocked,
	state.RowMissing, state.DuplicateKey, state.ExtraRow, state.TableMissing, state.DatabaseMissing, state.ObjectExists, state.ObjectMissing, state.SchemaMismatch,
	state.AccountMismatch, state.ResultMismatch, state.LostEvents, state.PositionTable, state.Purged, state.SourceBinlogCorrupt, state.ServerCrashed,
	state.ErrantTransactions, state.StoppedByErrant, state.ObjectsMissing, state.RowsDiffer, state.RowsExtra, state.RepairUnfinished, state.HistoryLost,
	state.NoSource, state.Unattached, state.PrimaryReadOnly, state.LeftoverSource, state.SecondWriter, state.OtherSource, state.Detached, state.Orphaned, state.RestartedWritable,
	state.FormerPrimary, state.SourceDemoted, state.RejoinBlocked, state.AheadOfSource, state.AheadOfPrimary,
}

// notCuredInTheLab are the other conditions whose fix has a command, grouped by the reason why TestCures skips them.
var notCuredInTheLab = map[string][]state.ID{
	"the lab has no such fault; the command is that of one that it has": {state.Interrupted, state.FeatureMissing, state.Unrecognised, state.TablespaceMissing, state.TableCorrupt,
		state.EventCorrupt, state.LeftOffline, state.SourceRemoved, state.SourceMetadataLost, state.SupersededWritable, state.RowsDifferOnSeveral, state.ReadOnly},
	"the command is for a server that does not come up, which is server-dies": {state.ServerDown, state.ShutDown, state.DownWithoutSource},
	"the command only shows more":                                                      {state.ProbeTimedOut, state.StoppedForRebuild, state.StartRefused, state.NoData, state.MaybeAlive, state.SemiSyncWait, state.CommitsStalled, state.ExternallyPromoted},
	"it needs an installation or an earlier release that the lab has not":              {state.SidecarLoginFailed, state.ManualRebuildOnly, state.EventsStopped, state.RepairAtPrimary},
	"TestSwitchoverCommand runs it, or the command is that for split brain":            {state.AwaitingQuorum, state.CrashCheck, state.KeptReadOnly, state.Fenced},
	"the command is a guard's, and TestPrimaryDies runs one":                           {state.FailoverInactive, state.FailoverBlocked},
	"TestFinishedCloneSurvivesCrashes runs a guard's, and TestProvision the other one": {state.SwapBlocked},
	"TestIncidents runs it, or the command is a plain rebuild":                         {state.WritableReplica, state.PrimaryBehind, state.CrashPossibleLoss, state.CrashDispute, state.CrashDamaged, state.NotReceiving, state.TransactionsSkipped, state.BinlogsDeleted, state.SocketDeleted},
	"the tests of healing/topology/external cover its effect":                          {state.ExternalSourceStopped, state.ExternalSourceRemoved},
	"TestMajorUpgrade runs it":                                                         {state.DataNewer},
	"TestRestartWaitsForWarmUp runs it with another value":                             {state.WarmingUp},
	"TestClusterRestoreStrictWithoutReplica runs it":                                   {state.AwaitingReplica},
	"the command needs a value":                                                        {state.ServerFull, state.VirtualIPFailed},
}

// advisedCommandPattern matches the commands in a fix, but not the settings, which are also in backquotes.
var advisedCommandPattern = regexp.MustCompile("`((?:resilver|rm|chown|[A-Z]{3,}) [^`]+)`")

// TestEveryAdvisedCommandIsTested checks that each condition with a command is in one of the two lists.
func TestEveryAdvisedCommandIsTested(t *testing.T) {
	listed := slices.Clone(curedInTheLab)
	for _, ids := range notCuredInTheLab {
		listed = append(listed, ids...)
	}
	for _, text := range state.ConditionDocs() {
		cure := state.Condition{ID: text.ID, CustomHint: "`resilver resume`"}.Hint()
		if has := advisedCommandPattern.MatchString(cure); has != slices.Contains(listed, text.ID) {
			t.Errorf("%s has a command (%t), and the lists of TestCures say otherwise: %q", text.ID, has, cure)
		}
	}
}
