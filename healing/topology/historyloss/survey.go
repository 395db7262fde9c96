package historyloss

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/gtids"
	"resilver/watchdog/state"
)

// surveyTimeout bounds the wait for a node that may be down.
const surveyTimeout = 3 * time.Second

// Survey determines what `resilver accept` discards.
type Survey struct {
	Ask func(ctx context.Context, node string) (model.FailoverStatus, error)
	// Observe probes the node that is accepted.
	Observe func(ctx context.Context) (model.PeerState, error)
	// Previous is the decision that this one replaces, or nil.
	Previous *model.Acceptance
}

// Run prepares `resilver accept`, with which the operator declares node the source of truth. It compares each of the
// other nodes with that node. The result holds that node's GTID position, and lists the nodes that have extra
// transactions or could not be compared.
func (s Survey) Run(ctx context.Context, node string, others []string) (model.Acceptance, error) {
	answers, errs := s.askAll(ctx, others)

	// The source of truth, called primary here, is observed last. So it has everything that it has sent to the others.
	peer, err := s.Observe(ctx)
	if err != nil {
		return model.Acceptance{}, fmt.Errorf("read the GTIDs of %s: %w", node, err)
	}
	primary := peer.Observation
	if !primary.Reachable {
		reason, hint := primary.ExplainFailure(node, "start it first")
		return model.Acceptance{}, fmt.Errorf("%s; %s", reason, hint)
	}

	accepted := model.Acceptance{Node: node, Unaffected: map[string]string{}, Position: model.AcceptedPosition{
		At:         state.StampOf(primary.At),
		ServerUUID: primary.ServerUUID,
		RunID:      primary.RunID,
		StartedAt:  state.StampOf(primary.StartedAt),
		Executed:   primary.Executed,
		ServerID:   primary.ServerID,
		Replicated: primary.Replicated,
	}}
	for i, name := range others {
		found := model.Divergence{UnknownReason: "mysqld is not responding"}
		if errs[i] != nil {
			found.UnknownReason = state.OneLine(errs[i].Error())
		} else if answers[i].Observation.Reachable {
			if found, err = s.compare(&answers[i], primary); err != nil {
				return model.Acceptance{}, fmt.Errorf("compare %s with %s: %w", name, node, err)
			}
		}

		found.Node = name
		if s.mustList(&found, &answers[i]) {
			accepted.Divergences = append(accepted.Divergences, found)
		} else {
			accepted.Unaffected[name] = found.DataID
		}
	}
	return accepted, nil
}

// mustList reports whether `resilver accept` must list a node in its result. It must if the node has transactions to
// discard, or could not be compared with the source of truth. mustList also fills in the remaining fields of the
// parameter found, which is the node's entry in that list. If the node has not applied the previous `resilver accept`
// yet, mustList adds that earlier decision to the entry. A new comparison could miss the transactions discarded then,
// because the primary may have reused their GTIDs.
func (s Survey) mustList(found *model.Divergence, node *model.FailoverStatus) bool {
	reported := node.Report.ReportedState()
	found.ReportsLoss = reported.Has(state.HistoryLost) || reported.Has(state.DiscardedHistory)

	condition := s.Previous.ConditionOf(found.Node, node.History, node.Observation.StartedAt)
	diverged := found.GTIDs != "" || found.ReportsLoss || condition == state.DiscardedHistory

	if previous := s.Previous.DivergenceOf(found.Node); previous != nil && (node.History == nil || condition != "") {
		found.Earlier = append(slices.Clone(previous.Earlier), model.EarlierAcceptance{At: s.Previous.At, Position: s.Previous.Position})
		if !diverged && found.UnknownReason == "" {
			found.UnknownReason = "it has not applied the previous decision yet"
		}
	}
	return diverged || found.UnknownReason != ""
}

// askAll requests the replication status of the nodes concurrently. Both results are in the order of nodes.
func (s Survey) askAll(ctx context.Context, nodes []string) ([]model.FailoverStatus, []error) {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()

	answers := make([]model.FailoverStatus, len(nodes))
	errs := make([]error, len(nodes))
	var all sync.WaitGroup
	for i, name := range nodes {
		all.Go(func() { answers[i], errs[i] = s.Ask(ctx, name) })
	}
	all.Wait()
	return answers, errs
}

// compare returns the transactions that a node has and the primary lacks. It includes those in the node's relay log. It
// ignores transactions that change no data (Dataless).
func (s Survey) compare(node *model.FailoverStatus, primary state.Observation) (model.Divergence, error) {
	obs := node.Observation
	found := model.Divergence{RunID: obs.RunID, OwnGTIDs: state.WrittenOn(obs.Executed, obs.ServerUUID)}
	if history := node.History; history != nil {
		found.DataID = history.DataID
	}

	received, err := obs.ExecutedAndReceived()
	if err != nil {
		return found, err
	}
	received, err = gtidset.Subtract(received, node.Dataless.GTIDs)
	if err != nil {
		return found, err
	}
	// On MariaDB, the subtraction has also removed earlier GTIDs that the primary has too. Put those back.
	received, err = gtidset.Union(received, node.Dataless.Shared)
	if err != nil {
		return found, err
	}

	extra, err := state.ErrantGTIDs(received, obs.ServerID, primary)
	if extra != "" {
		found.GTIDs = gtids.Abbreviate(extra)
		found.AllGTIDs = extra
		found.Transactions = state.CountBeyond(received, primary.Logged())
	}
	return found, err
}
