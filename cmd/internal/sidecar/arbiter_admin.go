package sidecar

import (
	"context"
	"strings"
	"time"

	"resilver/gossip/consensus"
	"resilver/watchdog/admin"
	"resilver/watchdog/doctor"
	"resilver/watchdog/events"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

// arbiterAPI implements the admin API and the HTTP endpoints of an arbiter.
type arbiterAPI struct{ *Arbiter }

// Status returns the cluster's status as the arbiter sees it.
func (a arbiterAPI) Status(ctx context.Context) (admin.Status, error) {
	view := a.viewForDisplay(ctx)
	cluster := a.raft.State()
	status := a.clusterStatus(view, cluster, state.WritesOf(view, cluster.ClusterRecord(view.Self), a.maxReportAge()))
	status.Secret = a.secret.Findings()
	status.Verdict = admin.VerdictOf(status)
	return status, nil
}

// RebuildHistory returns the rebuilds and failovers that Raft has recorded, newest first. Unlike a data node's history,
// it lacks the recovery actions that needed no clone, such as restarts of replication.
func (a arbiterAPI) RebuildHistory(context.Context) ([]model.Record, error) {
	return a.history(), nil
}

func (a arbiterAPI) history() []model.Record {
	return model.HistoryOf(a.raft.State(), a.gossip.View(), a.maxReportAge(), nil, nil)
}

// Events returns the events that the arbiter has logged since the given time, merged with the rebuilds and failovers
// that Raft has recorded.
func (a arbiterAPI) Events(_ context.Context, since time.Time) ([]model.Event, error) {
	return events.Merge(a.events.Since(since), a.history(), since), nil
}

// Doctor checks the state directory and the connections to the other nodes.
func (a arbiterAPI) Doctor(ctx context.Context) (admin.Doctor, error) {
	// Right after the start, it is normal to have no Raft leader yet, so wait for one.
	_ = retry.Until(ctx, time.Until(a.startedAt.Add(startupGracePeriod)), startupGracePeriod/60, func() (bool, error) {
		return a.raft.State().Quorum, nil
	})

	cluster := a.raft.State()
	findings := doctor.EvaluateArbiter(doctor.Facts{
		Node:       a.cfg.Node.Name,
		Quorum:     cluster.Quorum,
		Members:    len(cluster.Members),
		HasWebhook: a.webhook != nil,
		Peers:      a.roster().CheckPeers(ctx),
	})
	disk := statedir.ProbeWrite(a.cfg.StateDir)
	findings.CheckStateDir(disk, disk.Err == nil && consensus.DiskReserveUsed(a.raftDir()))
	findings = append(findings, a.secret.Findings()...)
	findings = append(findings, a.certificateFindings()...)
	findings = append(findings, a.webhookFindings()...)
	return admin.Doctor{
		Node:     a.cfg.Node.Name,
		Config:   a.configPath(),
		OK:       findings.OK(),
		Findings: findings,
	}, nil
}

// Serving returns the state from which the load balancers' health checks are answered. Its role is "arbiter", so all of
// those checks fail.
func (a arbiterAPI) Serving() state.Serving {
	return state.Serving{
		Node:    a.cfg.Node.Name,
		OwnRole: state.RoleVerdict{Role: state.RoleArbiter, Why: "it is an arbiter"},
	}
}

// IneligibleReason says why an arbiter is not promoted.
func (arbiterAPI) IneligibleReason(context.Context, time.Duration) string { return "it is an arbiter" }

// dataNodeRequiredError returns the error for a command that needs a local mysqld.
func (a arbiterAPI) dataNodeRequiredError() error {
	targets := "a data node"
	if names := a.gossip.View().Names(); len(names) > 0 {
		targets = strings.Join(names, " or ")
	}
	return admin.UsageErrorf("%s is an arbiter and has no mysqld: run this command on %s", a.cfg.Node.Name, targets)
}

func (a arbiterAPI) Plan(context.Context, admin.PlanRequest) (admin.Plan, error) {
	return admin.Plan{}, a.dataNodeRequiredError()
}

func (a arbiterAPI) Rebuild(context.Context, admin.RebuildRequest) (admin.RebuildResponse, error) {
	return admin.RebuildResponse{}, a.dataNodeRequiredError()
}

func (a arbiterAPI) Restore(context.Context, admin.RestoreRequest, string) (admin.RestorePlan, error) {
	return admin.RestorePlan{}, a.dataNodeRequiredError()
}

func (a arbiterAPI) Cancel(context.Context, string) (admin.CancelResponse, error) {
	return admin.CancelResponse{}, a.dataNodeRequiredError()
}

func (a arbiterAPI) Switchover(context.Context, model.SwitchoverRequest, string) (model.SwitchoverResult, error) {
	return model.SwitchoverResult{}, a.dataNodeRequiredError()
}

func (a arbiterAPI) PlanRestart(context.Context, admin.RestartPlanRequest) (admin.RestartPlan, error) {
	return admin.RestartPlan{}, a.dataNodeRequiredError()
}

func (a arbiterAPI) BeginRestart(context.Context, model.RestartRequest, string) (model.RestartStatus, error) {
	return model.RestartStatus{}, a.dataNodeRequiredError()
}

func (a arbiterAPI) RestartStatus(context.Context, string) (model.RestartStatus, error) {
	return model.RestartStatus{}, a.dataNodeRequiredError()
}

func (a arbiterAPI) SetWritable(context.Context, admin.SetWritableRequest, string) error {
	return a.dataNodeRequiredError()
}

func (a arbiterAPI) RevokeOldSecrets(context.Context, admin.RevokeSecretsRequest, string) (admin.Secrets, error) {
	return admin.Secrets{}, a.dataNodeRequiredError()
}

func (a arbiterAPI) Scan(context.Context) (model.ScanStatus, error) {
	return model.ScanStatus{}, a.dataNodeRequiredError()
}

func (a arbiterAPI) BeginScan(context.Context, admin.ScanRequest, string) (model.ScanStatus, error) {
	return model.ScanStatus{}, a.dataNodeRequiredError()
}

func (a arbiterAPI) PrepareShutdown(context.Context) (model.ShutdownResult, error) {
	return model.ShutdownResult{}, a.dataNodeRequiredError()
}
