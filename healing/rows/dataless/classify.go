package dataless

import (
	"context"
	"errors"
	"strings"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/healing/rows/archive"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
)

// comparison names the inputs of a classification. While they stay the same, so does the result.
type comparison struct {
	own     string // the GTIDs that this server wrote
	primary string // the recorded primary's server_uuid
}

// rejection remembers that the binary logs were read, but did not show that the errant transactions change no data. It
// delays the next attempt, because reading the logs is expensive. More errant transactions cannot change the result. It
// can change if the primary receives some of the transactions, which are then no longer errant.
type rejection struct {
	shared string // the primary's part of this server's GTIDs
	until  time.Time
}

// How long a rejection lasts: after data was found, after an error, and at least as a multiple of
// the time that reading took.
const (
	retryAfterData  = time.Minute
	retryAfterError = 2 * time.Second
	retryFactor     = 20
)

// classify looks for new errant GTIDs that this server wrote, and reads their transactions from the binary logs. If
// none of them changes data, it adds them to the stored list of errant GTIDs that change no data. Otherwise it leaves
// the list as it is, and postpones the next attempt.
func (t *Tracker) classify(ctx context.Context, obs state.Observation, view state.View) error {
	own, _ := splitByWriter(obs.Executed, obs.ServerUUID)
	current := comparison{own, view.Primary.ServerUUID}
	if own == "" || current == t.compared || obs.ServerUUID == view.Primary.ServerUUID || t.tooEarlyToRetry(obs, view) {
		return nil
	}
	primary, err := t.primaryState(ctx, view)
	if err != nil {
		return err
	}

	known := t.Current()
	onPrimary, _ := splitByWriter(primary.Observation.Executed, obs.ServerUUID)
	shared, err := gtidset.Union(onPrimary, known.Shared)
	if err != nil {
		return err
	}
	errant, err := gtidset.Subtract(own, shared)
	if err != nil {
		return err
	}
	unchecked, err := gtidset.Subtract(errant, known.GTIDs)
	if err != nil {
		return err
	}
	if unchecked == "" {
		t.compared = current
		return nil
	}

	began := time.Now()
	next, statementKinds, err := t.inspect(ctx, obs, &primary, difference{unchecked: unchecked, shared: shared, checked: known.GTIDs})
	if _, permanent := errors.AsType[*archive.NotArchivableError](err); permanent || errors.Is(err, errHasData) || errors.Is(err, mysql.ErrDenied) {
		t.rejected = rejection{onPrimary, time.Now().Add(max(retryAfterData, retryFactor*time.Since(began)))}
		return nil // the separate check for errant transactions reports these to the operator
	}
	if err != nil {
		t.rejected = rejection{onPrimary, time.Now().Add(max(retryAfterError, retryFactor*time.Since(began)))}
		return err
	}

	if obs.Flavor == "mariadb" {
		next.GTIDs, next.Shared = errant, filterByDomainsOf(shared, errant)
	} else if next.GTIDs, err = gtidset.Union(known.GTIDs, unchecked); err != nil {
		return err
	}
	if t.Current() != known { // the logs were reset meanwhile, so the earlier GTIDs no longer apply
		return nil
	}

	t.opts.Logger.Info("found errant GTIDs that change no data; they do not block switchover or failover", "gtids", unchecked, "statements", model.AbbreviateList(statementKinds))
	t.compared = current
	return t.store(next)
}

// tooEarlyToRetry reports whether it is too early to look for this server's errant transactions in the binary logs
// again. There is a wait after an attempt that failed or found data changes. The wait ends early if gossip shows that
// the primary has since received more of this server's GTIDs. It sends no request to another node.
func (t *Tracker) tooEarlyToRetry(obs state.Observation, view state.View) bool {
	if !time.Now().Before(t.rejected.until) {
		return false
	}
	onPrimary, _ := splitByWriter(view.Nodes[view.Primary.Node].Executed, obs.ServerUUID)
	return onPrimary == "" || state.ContainsGTID(t.rejected.shared, onPrimary)
}

// primaryState asks the primary's sidecar for its state. If that sidecar or its mysqld does not answer, the result has
// only the primary's last known GTID set. An outdated set is safe: it only makes more transactions look errant.
func (t *Tracker) primaryState(ctx context.Context, view state.View) (model.PeerState, error) {
	node := view.Primary.Node
	answer, err := t.peerState(ctx, node)
	if err == nil && answer.Observation.Reachable {
		answer.Report.Node = node
		return answer, nil
	}

	var last model.PeerState
	last.Observation.Executed, err = gtidset.Union(t.opts.LastPrimaryGTIDs(), view.Nodes[node].Executed)
	if err == nil && last.Observation.Executed == "" {
		err = errors.New("the GTID set of the primary " + node + " is not known")
	}
	return last, err
}

// difference divides the GTIDs that this server wrote.
type difference struct {
	shared    string // not errant
	checked   string // known to change no data
	unchecked string
}

var errHasData = errors.New("errant transactions change data")

// inspect checks whether some errant transactions of this server change data, and returns errHasData if any does.
// d.unchecked is their GTID set. It reads them from the binary logs, and judges them in the same way as a rebuild does.
// On success, v identifies the datadir, the server and the logs that were read, and the caller fills in v.GTIDs.
// statementKinds describes the statements that were found.
func (t *Tracker) inspect(ctx context.Context, obs state.Observation, primary *model.PeerState, d difference) (v verdict, statementKinds []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, mysqld.ReadLogsTimeout)
	defer cancel()

	last, err := t.opts.LastSeen()
	if err != nil {
		return v, nil, err
	}
	v.DataID = last.DataID()
	v.ServerUUID = obs.ServerUUID
	if v.DataID == "" || last.Observation.ServerUUID != v.ServerUUID {
		return v, nil, errors.New("mysqld's file paths have not been read yet")
	}
	if v.Log, err = logsOf(&last).NewestUnique(); err != nil {
		return v, nil, err
	}

	// Other servers' GTIDs are not in question, even if the primary's last known set lacks them.
	_, foreign := splitByWriter(obs.Executed, obs.ServerUUID)
	reference := state.Observation{Flavor: obs.Flavor}
	if reference.Executed, err = gtidset.Union(foreign, d.shared); err != nil {
		return v, nil, err
	}

	finder := archive.Finder{
		Datadir:            last.Datadir,
		Paths:              last.Paths,
		Self:               obs,
		Primary:            reference,
		PrimaryAtDetection: reference,
		Server:             t.opts.Server,
		Objects:            t.opts.Server.Objects,
		PrimaryContents:    primary.Contents,
		PrimaryObjects: func(ctx context.Context) ([]string, error) {
			if !primary.Observation.Reachable {
				return nil, errors.New("cannot check whether an emptied table is a MEMORY table: the primary is unreachable")
			}
			return t.opts.Peers.Objects(ctx, primary.Report.Node)
		},
	}
	found, err := finder.Find(ctx, d.unchecked, d.checked)
	if err != nil {
		return v, nil, err
	}

	newest, ok := found.Last()
	if !ok {
		return v, nil, errors.New("the binary logs do not contain " + d.unchecked)
	}
	if v.Last, err = binlog.FingerprintOf(newest); err != nil { // before Effects, or it could be of a later transaction
		return v, nil, err
	}

	effect, err := found.Effects(ctx)
	if err == nil && !effect.Dataless {
		err = errHasData
	}
	return v, effect.Descriptions, err
}

// splitByWriter divides a GTID set into the part that a server wrote and the rest.
func splitByWriter(set, server string) (own, foreign string) {
	var owned, others []string
	for part := range strings.SplitSeq(set, ",") {
		part = strings.TrimSpace(part)
		if part == "" {
			continue
		}
		if state.AllWrittenBy(part, server) {
			owned = append(owned, part)
		} else {
			others = append(others, part)
		}
	}
	return strings.Join(owned, ","), strings.Join(others, ",")
}

// filterByDomainsOf returns the GTIDs of the MariaDB GTID set whose replication domain also occurs in referenceSet.
func filterByDomainsOf(set, referenceSet string) string {
	domains := map[string]bool{}
	for gtid := range gtidset.Intervals(referenceSet) {
		domains[gtid.Source.Domain()] = true
	}

	var kept []string
	for gtid := range gtidset.Intervals(set) {
		if domains[gtid.Source.Domain()] {
			kept = append(kept, gtid.GTID(gtid.Last))
		}
	}
	return strings.Join(kept, ",")
}
