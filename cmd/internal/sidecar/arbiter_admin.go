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

// arbiterAPI answers an arbiter's admin socket and HTTP port.
type arbiterAPI struct{ *Arbiter }

// Status is the cluster as the arbiter sees it.
func (a arbiterAPI) Status(context.Context) (admin.Status, error) {
	view, group := a.gossip.View(), a.raft.State()
	out := a.clusterStatus(view, group, state.WritesOf(view, group.ClusterRecord(view.Self), a.maxReportAge()))
	out.Secret = a.secretFindings()
	out.Verdict = admin.VerdictOf(out)
	return out, nil
}

// History has the rebuilds and failovers. Restarts of replication are known only to data nodes.
func (a arbiterAPI) History(context.Context) ([]model.Record, error) {
	return sortNewestFirst(a.raftHistory(nil)), nil
}

// Events returns what the arbiter has seen since a time, merged with the history.
func (a arbiterAPI) Events(_ context.Context, since time.Time) ([]model.Event, error) {
	return events.Merge(a.events.Since(since), sortNewestFirst(a.raftHistory(nil)), since), nil
}

// Doctor checks the state directory and the connections to the other nodes.
func (a arbiterAPI) Doctor(ctx context.Context) (admin.Doctor, error) {
	// Right after the start, the lack of a leader is no fault.
	_ = retry.Until(ctx, time.Until(a.startedAt.Add(startupGracePeriod)), startupGracePeriod/60, func() (bool, error) {
		return a.raft.State().Quorum, nil
	})

	group := a.raft.State()
	found := doctor.EvaluateArbiter(doctor.Facts{
		Node:       a.cfg.Node.Name,
		Quorum:     group.Quorum,
		Members:    len(group.Members),
		HasWebhook: a.webhook != nil,
		Peers:      a.checkPeers(ctx),
	})
	disk := statedir.ProbeWrite(a.cfg.StateDir)
	found.StateDir(disk, disk.Err == nil && consensus.DiskReserveUsed(a.raftDir()))
	found = append(found, a.secretFindings()...)
	found = append(found, a.certificateFindings()...)
	found = append(found, a.webhookFindings()...)
	return admin.Doctor{Node: a.cfg.Node.Name, Config: a.configPath(), OK: found.OK(), Findings: found}, nil
}

// Serving makes every health check for load balancers fail.
func (a arbiterAPI) Serving() state.Serving {
	return state.Serving{Node: a.cfg.Node.Name, OwnRole: state.RoleVerdict{Role: state.RoleArbiter, Why: "it is an arbiter"}}
}

// IneligibleReason says why an arbiter is not promoted.
func (arbiterAPI) IneligibleReason(context.Context, time.Duration) string { return "it is an arbiter" }

// dataNodeRequiredError refuses a command that needs a local mysqld.
func (a arbiterAPI) dataNodeRequiredError() error {
	where := "a data node"
	if names := a.gossip.View().Names(); len(names) > 0 {
		where = strings.Join(names, " or ")
	}
	return admin.Usage("%s is an arbiter and has no mysqld: run this command on %s", a.cfg.Node.Name, where)
}

func (a arbiterAPI) Plan(context.Context, admin.PlanRequest) (admin.Plan, error) {
	return admin.Plan{}, a.dataNodeRequiredError()
}

func (a arbiterAPI) Rebuild(context.Context, admin.RebuildRequest) (admin.RebuildResponse, error) {
	return admin.RebuildResponse{}, a.dataNodeRequiredError()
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
