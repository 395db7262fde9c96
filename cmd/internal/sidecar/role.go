package sidecar

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"resilver/config"
	"resilver/gossip/peer"
	"resilver/healing/node/service"
	"resilver/healing/topology/role"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// buildRole builds what keeps the server in its role, and what tells the node's own program of that.
func (s *Sidecar) buildRole() error {
	note := loadState[role.PersistentState](s, keptRole)
	if _, err := os.Stat(filepath.Join(s.cfg.StateDir, keptRole.name)); err != nil {
		last, _ := s.known.LastSeen() // why it is lost has been said
		note = role.StateFromLastSeen(last.Observation, last.Role)
		s.saveState(keptRole, note) // the next look replaces what it was made of
	}
	look := func() { s.loop.TriggerProbe() } // built later
	s.role = role.New(role.Options{
		Node: s.cfg.Node.Name, Priority: s.cfg.Node.Priority, Server: s.server, ServiceManager: &s.instance, Repointer: s.curer, Consensus: s.leases, Peers: s.port.Client(), View: s.gossip.View,
		Self: func(ctx context.Context) model.PeerState {
			self := model.PeerState{Report: s.loop.Report(), Diagnosis: s.loop.Diagnosis(), Observation: s.server.Observe(ctx), Dataless: s.dataless()}
			// The report may be from before a restart that this observation shows.
			if c, _ := s.crashUnverified(ctx, self.Observation); c.ID != "" && !self.Report.ReportedState().Has(c.ID) {
				self.Report.Conditions = state.State{Conditions: self.Report.Conditions}.With(c).Conditions
			}
			return self
		},
		CrashUnverified: s.crashUnverified,
		AutoSetWritable: func() bool { return s.currentConfig().Policy.OpenPrimary == config.OpenPrimaryAuto }, MaxLag: func() time.Duration { return s.currentConfig().Verify.MaxLag },
		LeaseHolder: s.holder, LeaseVoter: s.promises, FailoverAfter: s.autoFailover, Addresses: s.peerAddresses,
		AutoFailoverDisabled: func() bool {
			policy := s.currentConfig().Policy
			return policy.Failover != config.FailoverAuto || policy.Mode == config.ModeObserve
		},
		OutOfService: func() bool { p := s.healer.Progress(); return p != nil && p.OutOfService() },
		TriggerProbe: look, OnConfirmed: func(started time.Time) { s.loop.MarkPrimaryConfirmed(started) },
		InitialState: note, SaveState: func(n role.PersistentState) { s.saveState(keptRole, n) }, Failpoint: s.o.Failpoint, Logger: s.o.Logger,
	})
	s.onRole = &role.Hook{Exec: s.runOnRole, Last: loadState[role.HookState](s, keptTold), SaveState: func(t role.HookState) { s.saveState(keptTold, t) }, TriggerProbe: look, Logger: s.o.Logger}
	return nil
}

// roleConditions are the conditions of this node's role.
func (s *Sidecar) roleConditions() []state.Condition {
	out := slices.Concat(s.role.Conditions(), s.onRole.Conditions(), s.crashConditions())
	// The keeper reports the fence only when it is its turn, which may be after a wait for the quorum.
	if r := s.leases.Primary(); r.CurrentLease() != nil && r.Node == s.cfg.Node.Name && !r.ChangeInProgress() && s.holder.Fenced() && !(state.State{Conditions: out}).Explained() {
		out = append(out, state.Condition{ID: state.Fenced})
	}
	if s.cfg.Node.Candidate == config.CandidateNever {
		out = append(out, state.Condition{ID: state.NotCandidate})
	}
	return out
}

func (s *Sidecar) runOnRole(ctx context.Context, t role.HookState) error {
	env := []string{"RESILVER_ROLE=" + string(t.Role), "RESILVER_NODE=" + s.cfg.Node.Name, "RESILVER_PRIMARY=" + t.Primary, "RESILVER_CLUSTER=" + s.cfg.Cluster.Name}
	return service.Run(ctx, append(slices.Clone(s.cfg.Node.OnRole), string(t.Role)), env, s.cfg.Node.OnRoleTimeout)
}

// notifyRole hands a pass of the loop on.
func (s *Sidecar) notifyRole(obs state.Observation, serving *state.Serving) {
	if p := s.healer.Progress(); p == nil || p.IsDrill() {
		s.noteDemoted(obs)
		s.role.Notify(obs)
	}
	if started := serving.Observation.StartedAt; len(s.cfg.Node.OnRole) > 0 {
		s.onRole.Notify(s.cfg.Node.Name, serving.View.Primary, serving.WhyNotPrimary() == "" && !started.IsZero(), started)
	}
}

// Switchover has the primary's sidecar make another node that.
func (d *daemon) Switchover(ctx context.Context, o model.SwitchoverRequest, by string) (out model.SwitchoverResult, err error) {
	if err := d.checkNodeExists(o.To); err != nil {
		return out, err
	}
	for _, id := range o.Override {
		if !slices.Contains(role.OverridableGuards(), id) {
			return out, admin.Usage("%q is not a safety check that a switchover can override; use one of: %s", id, strings.Join(role.OverridableGuards(), ", "))
		}
	}
	o.By = by
	// For a moment after a switch, or a start, nodes are judged by what the others were before.
	err = retry.Until(ctx, 3*d.cfg.Probe.Interval, d.cfg.Probe.Interval/2, func() (bool, error) {
		out, err = d.requestSwitchover(ctx, o)
		r := d.leases.Primary()
		if errors.Is(err, model.ErrStateChanged) { // as by the end of the switch before
			return r == nil || r.Node != out.From, err
		}
		unsettled := r != nil && (r.ChangeInProgress() || time.Since(r.Since.Time).Abs() < d.maxReportAge())
		return !unsettled || err != nil || len(model.Failing(out.Guards)) == 0, err
	})
	switch {
	case err == nil && !o.DryRun && len(model.Failing(out.Guards)) > 0:
		no := admin.Refuse(out.Guards)
		for _, c := range out.Ineligible {
			no.Message += "; " + c.Name + " is not eligible either: " + strings.Join(c.Reasons, "; ")
		}
		return out, no
	case out.WriteDowntimeSeconds != nil:
		d.awaitReports(ctx, out)
	}
	return out, err
}

func (d *daemon) requestSwitchover(ctx context.Context, o model.SwitchoverRequest) (model.SwitchoverResult, error) {
	within, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if err := d.leases.ReadBarrier(within); err != nil {
		return model.SwitchoverResult{}, err
	}
	refuse := func(id, why, cure string) (model.SwitchoverResult, error) {
		return model.SwitchoverResult{To: o.To, Guards: []model.Guard{{ID: id, Verdict: model.Fail, Reason: why, Hint: cure}}}, nil
	}
	group := d.leases.State()
	r := group.Primary
	switch {
	case len(group.AwaitingUpgrade) > 0:
		return refuse("lease", state.UpgradePendingMessage(group.AwaitingUpgrade), "upgrade the sidecars")
	case r == nil:
		return refuse("primary", "the sidecars have not agreed on a primary yet", "`resilver status` says why")
	case r.Lease != nil && d.primaryDown(within, r) && r.Node != o.To:
		return d.failOver(ctx, r, o)
	case r.Node == o.To && !r.ChangeInProgress():
		return model.SwitchoverResult{From: r.Node, To: r.Node}, nil
	}
	primary := d.port.Client().Peer(r.Node)
	if o.Epoch = r.Epoch; r.Node == d.cfg.Node.Name {
		primary = d.role
	} else if _, err := d.port.Client().State(within, r.Node); err != nil {
		return refuse("primary", "a switchover needs the primary's sidecar, which is unreachable: "+err.Error(),
			"start resilver on "+r.Node+"; if that host has failed, promote a replica (docs/failover.md)")
	}
	out, err := primary.Switchover(ctx, o)
	out.From = r.Node
	if said, is := errors.AsType[*peer.RemoteError](err); is {
		return out, said
	}
	if err != nil && !o.DryRun && r.Node != d.cfg.Node.Name {
		err = fmt.Errorf("the switchover will complete or roll back automatically, see `resilver status`: %w", err)
	}
	return out, err
}

// primaryDown says that the primary's server does not answer, as far as can be told in a moment.
func (d *daemon) primaryDown(ctx context.Context, r *state.PrimaryRecord) bool {
	if r.Node == d.cfg.Node.Name {
		return d.server.Observe(ctx).Failure == state.FailureDown || r.Stage() == state.StageLeaseExpiring
	}
	return d.role.PrimaryUnresponsive() || mysql.ProbeTCP(ctx, d.gossip.View().Nodes[r.Node].SQLAddress) != nil && !d.isUp(ctx, r.Node)
}

func (d *daemon) isUp(ctx context.Context, node string) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	said, err := d.port.Client().State(ctx, node)
	return err == nil && said.Observation.Reachable
}

// failOver is an operator's. It takes a server that answers, to count GTIDs.
func (d *daemon) failOver(ctx context.Context, r *state.PrimaryRecord, o model.SwitchoverRequest) (model.SwitchoverResult, error) {
	if r.Node == d.cfg.Node.Name || !d.lastObservation().Reachable {
		return model.SwitchoverResult{From: r.Node, To: o.To, Guards: []model.Guard{{ID: "primary", Verdict: model.Fail,
			Reason: "the primary has failed, and mysqld on " + d.cfg.Node.Name + " is not responding", Hint: "run this command on a working replica"}}}, nil
	}
	return d.role.FailOver(ctx, o)
}

// awaitReports waits a little until this node's next answers show what a switch has done.
func (d *daemon) awaitReports(ctx context.Context, s model.SwitchoverResult) {
	_ = retry.Until(ctx, 2*d.cfg.Probe.Interval, 20*time.Millisecond, func() (bool, error) {
		v := d.gossip.View()
		behind := v.NamesWhere(func(name string, n state.NodeView) bool {
			return n.Fresh(d.maxReportAge()) && n.Reachable && (n.Writable != (name == s.To) || name == s.To && n.Channels > 0 || name == s.From && n.Channels == 0 && s.Failover == nil || state.SourceName(v, name) == s.From)
		})
		return v.PrimaryAvailable(d.maxReportAge()) && (len(behind) == 0 || len(s.Pending) > 0), nil
	})
}

// SetWritable opens this node's server as the primary.
func (d *daemon) SetWritable(ctx context.Context, r admin.SetWritableRequest, _ string) error {
	err := d.role.SetWritable(ctx, r.NoMajority)
	if no, is := errors.AsType[*model.Refusal](err); is {
		return &admin.Error{Code: admin.CodeRefused, Message: no.Reason}
	}
	return err
}
