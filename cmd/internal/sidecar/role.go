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
	note := recall[role.Note](s, keptRole)
	if _, err := os.Stat(filepath.Join(s.cfg.StateDir, keptRole.name)); err != nil {
		last, _ := s.known.Last() // why it is lost has been said
		note = role.NoteOf(last.Observation, last.Role)
		s.keep(keptRole, note) // the next look replaces what it was made of
	}
	look := func() { s.loop.Look() } // built later
	s.role = role.New(role.Options{
		Node: s.cfg.Node.Name, Priority: s.cfg.Node.Priority, Server: s.server, Manager: &s.instance, Follower: s.curer, Group: s.leases, Peers: s.port.Client(), View: s.gossip.View,
		Self: func(ctx context.Context) model.PeerState {
			self := model.PeerState{Report: s.loop.Report(), Diagnosis: s.loop.Diagnosis(), Observation: s.server.Observe(ctx), Dataless: s.dataless()}
			// The report may be from before a restart that this observation shows.
			if c, _ := s.unverified(ctx, self.Observation); c.ID != "" && !self.Report.Told().Has(c.ID) {
				self.Report.Conditions = state.State{Conditions: self.Report.Conditions}.With(c).Conditions
			}
			return self
		},
		Unverified: s.unverified,
		Opens:      func() bool { return s.now().Policy.OpenPrimary == config.OpenAuto }, MaxLag: func() time.Duration { return s.now().Verify.MaxLag },
		Holder: s.holder, Witness: s.promises, FailsOver: s.failsOver, Addresses: s.peerAddresses,
		Passive: func() bool {
			policy := s.now().Policy
			return policy.Failover != config.FailoverAuto || policy.Mode == config.ModeObserve
		},
		Leaving: func() bool { p := s.healer.Progress(); return p != nil && p.Leaving() },
		Look:    look, Confirmed: func(started time.Time) { s.loop.Confirmed(started) },
		Note: note, Keep: func(n role.Note) { s.keep(keptRole, n) }, Failpoint: s.o.Failpoint, Logger: s.o.Logger,
	})
	s.onRole = &role.Program{Exec: s.runOnRole, Last: recall[role.Told](s, keptTold), Keep: func(t role.Told) { s.keep(keptTold, t) }, Look: look, Logger: s.o.Logger}
	return nil
}

// duties are the conditions of this node's role.
func (s *Sidecar) duties() []state.Condition {
	out := slices.Concat(s.role.Conditions(), s.onRole.Conditions(), s.crashConditions())
	// The keeper reports the fence only when it is its turn, which may be after a wait for the quorum.
	if r := s.leases.Primary(); r.Leased() != nil && r.Node == s.cfg.Node.Name && !r.Switching() && s.holder.Fenced() && !(state.State{Conditions: out}).Explained() {
		out = append(out, state.Condition{ID: state.Fenced})
	}
	if s.cfg.Node.Candidate == config.CandidateNever {
		out = append(out, state.Condition{ID: state.NoCandidate})
	}
	return out
}

func (s *Sidecar) runOnRole(ctx context.Context, t role.Told) error {
	env := []string{"RESILVER_ROLE=" + string(t.Role), "RESILVER_NODE=" + s.cfg.Node.Name, "RESILVER_PRIMARY=" + t.Primary, "RESILVER_CLUSTER=" + s.cfg.Cluster.Name}
	return service.Run(ctx, append(slices.Clone(s.cfg.Node.OnRole), string(t.Role)), env, s.cfg.Node.OnRoleTimeout)
}

// seenInRole hands a pass of the loop on.
func (s *Sidecar) seenInRole(obs state.Observation, serving *state.Serving) {
	if p := s.healer.Progress(); p == nil || p.Drill() {
		s.noteDemoted(obs)
		s.role.Seen(obs)
	}
	if started := serving.Observation.StartedAt; len(s.cfg.Node.OnRole) > 0 {
		s.onRole.Seen(s.cfg.Node.Name, serving.View.Primary, serving.NotPrimary() == "" && !started.IsZero(), started)
	}
}

// Switch has the primary's sidecar make another node that.
func (d *daemon) Switch(ctx context.Context, o model.SwitchOrder, by string) (out model.Switched, err error) {
	if err := d.isNode(o.To); err != nil {
		return out, err
	}
	for _, id := range o.Override {
		if !slices.Contains(role.Overridable(), id) {
			return out, admin.Usage("%q is not a safety check that a switchover can override; use one of: %s", id, strings.Join(role.Overridable(), ", "))
		}
	}
	o.By = by
	// For a moment after a switch, or a start, nodes are judged by what the others were before.
	err = retry.Until(ctx, 3*d.cfg.Probe.Interval, d.cfg.Probe.Interval/2, func() (bool, error) {
		out, err = d.askToSwitch(ctx, o)
		r := d.leases.Primary()
		if errors.Is(err, model.ErrChanged) { // as by the end of the switch before
			return r == nil || r.Node != out.From, err
		}
		unsettled := r != nil && (r.Switching() || time.Since(r.Since.Time).Abs() < d.fresh())
		return !unsettled || err != nil || len(model.Failing(out.Guards)) == 0, err
	})
	switch {
	case err == nil && !o.Plan && len(model.Failing(out.Guards)) > 0:
		no := admin.Refuse(out.Guards)
		for _, c := range out.PassedOver {
			no.Message += "; " + c.Name + " is not eligible either: " + strings.Join(c.Reasons, "; ")
		}
		return out, no
	case out.RestedSeconds != nil:
		d.awaitReports(ctx, out)
	}
	return out, err
}

func (d *daemon) askToSwitch(ctx context.Context, o model.SwitchOrder) (model.Switched, error) {
	within, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if err := d.leases.Confirm(within); err != nil {
		return model.Switched{}, err
	}
	refuse := func(id, why, cure string) (model.Switched, error) {
		return model.Switched{To: o.To, Guards: []model.Guard{{ID: id, Verdict: model.Fail, Reason: why, Cure: cure}}}, nil
	}
	group := d.leases.State()
	r := group.Primary
	switch {
	case len(group.Awaited) > 0:
		return refuse("lease", state.AwaitedText(group.Awaited), "upgrade the sidecars")
	case r == nil:
		return refuse("primary", "the sidecars have not agreed on a primary yet", "`resilver status` says why")
	case r.Lease != nil && d.dead(within, r) && r.Node != o.To:
		return d.failOver(ctx, r, o)
	case r.Node == o.To && !r.Switching():
		return model.Switched{From: r.Node, To: r.Node}, nil
	}
	primary := d.port.Client().Party(r.Node)
	if o.Epoch = r.Epoch; r.Node == d.cfg.Node.Name {
		primary = d.role
	} else if _, err := d.port.Client().State(within, r.Node); err != nil {
		return refuse("primary", "a switchover needs the primary's sidecar, which is unreachable: "+err.Error(),
			"start resilver on "+r.Node+"; if that host has failed, promote a replica (docs/failover.md)")
	}
	out, err := primary.Switch(ctx, o)
	out.From = r.Node
	if said, is := errors.AsType[*peer.RemoteError](err); is {
		return out, said
	}
	if err != nil && !o.Plan && r.Node != d.cfg.Node.Name {
		err = fmt.Errorf("the switchover will complete or roll back automatically, see `resilver status`: %w", err)
	}
	return out, err
}

// dead says that the primary's server does not answer, as far as can be told in a moment.
func (d *daemon) dead(ctx context.Context, r *state.PrimaryRecord) bool {
	if r.Node == d.cfg.Node.Name {
		return d.server.Observe(ctx).Trouble == state.TroubleDown || r.Stage() == state.StageEnding
	}
	return d.role.Silent() || mysql.Knock(ctx, d.gossip.View().Nodes[r.Node].SQLAddress) != nil && !d.isUp(ctx, r.Node)
}

func (d *daemon) isUp(ctx context.Context, node string) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	said, err := d.port.Client().State(ctx, node)
	return err == nil && said.Observation.Reachable
}

// failOver is an operator's. It takes a server that answers, to count GTIDs.
func (d *daemon) failOver(ctx context.Context, r *state.PrimaryRecord, o model.SwitchOrder) (model.Switched, error) {
	if r.Node == d.cfg.Node.Name || !d.seen().Reachable {
		return model.Switched{From: r.Node, To: o.To, Guards: []model.Guard{{ID: "primary", Verdict: model.Fail,
			Reason: "the primary has failed, and mysqld on " + d.cfg.Node.Name + " is not responding", Cure: "run this command on a working replica"}}}, nil
	}
	return d.role.FailOver(ctx, o)
}

// awaitReports waits a little until this node's next answers show what a switch has done.
func (d *daemon) awaitReports(ctx context.Context, s model.Switched) {
	_ = retry.Until(ctx, 2*d.cfg.Probe.Interval, 20*time.Millisecond, func() (bool, error) {
		v := d.gossip.View()
		behind := v.Which(func(name string, n state.NodeView) bool {
			return n.Fresh(d.fresh()) && n.Reachable && (n.Writable != (name == s.To) || name == s.To && n.Channels > 0 || name == s.From && n.Channels == 0 && s.Failover == nil || state.SourceName(v, name) == s.From)
		})
		return v.PrimaryServes(d.fresh()) && (len(behind) == 0 || len(s.Left) > 0), nil
	})
}

// Open opens this node's server as the primary.
func (d *daemon) Open(ctx context.Context, r admin.OpenRequest, _ string) error {
	err := d.role.Open(ctx, r.NoMajority)
	if no, is := errors.AsType[*model.Refusal](err); is {
		return &admin.Error{Code: admin.CodeRefused, Message: no.Reason}
	}
	return err
}
