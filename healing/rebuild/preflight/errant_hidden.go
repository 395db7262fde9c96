package preflight

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// Errant is what only this node has, as it was found first. A set of MariaDB knows of each writer
// the largest number alone: once the primary has written past it under the same server_id, no
// comparison finds it any more, and a copy would take its place without a word. So it is kept in
// state_dir, until the data are others, it was taken back, or the primary turns out to have it.
// On MySQL a number names the server that gave it, and nothing is hidden.
type Errant struct {
	GTIDs string `json:"gtids"`
	Log   string `json:"log"` // this server's newest binary log then; logs that were begun again hold others
	// Executed, Replicated and ServerID are the primary's then: what this node's logs have
	// beyond them, up to GTIDs, is its own.
	Executed   string `json:"executed"`
	Replicated string `json:"replicated"`
	ServerID   uint32 `json:"server_id"`
}

// maxErrantRecords bounds how many old datadirs are remembered: a rollback may bring one back.
const maxErrantRecords = 16

func (o *Options) errantRecordPath() string { return filepath.Join(o.StateDir, "own.json") }

// loadErrantRecord reads what was found in this node's data, and which these are; the zero Errant for nothing.
func (o *Options) loadErrantRecord() (own Errant, data string, all map[string]Errant, err error) {
	last, err := o.LastSeenReader.LastSeen()
	if err == nil {
		_, err = statedir.Load(o.errantRecordPath(), &all)
	}
	if err != nil {
		return own, "", nil, fmt.Errorf("read the record of errant transactions: %w", err)
	}
	data = last.DataID()
	own, found := all[data]
	if newest, err := binlog.LogsOf(last.Datadir, last.Paths, "log_bin", false).Newest(); found && err == nil && binlog.WasReset(own.Log, newest) {
		delete(all, data) // an operator has reset them
		return Errant{}, data, all, statedir.Store(o.errantRecordPath(), all)
	}
	return own, data, all, nil
}

// AddHiddenErrant adds to what the numbers tell now, that only this node has, what they told before and
// the primary has written past since.
func (o *Options) AddHiddenErrant(now string, primary state.Observation) (string, error) {
	if primary.Flavor != "mariadb" {
		return now, nil
	}
	own, _, _, err := o.loadErrantRecord()
	if err != nil || own.GTIDs == "" {
		return now, err
	}
	past, err := own.hiddenBy(primary)
	if err != nil || past == "" {
		return now, err
	}
	return gtidset.Union(now, past)
}

// hiddenBy is what of it a primary's numbers hide.
func (own Errant) hiddenBy(primary state.Observation) (string, error) {
	seen, err := gtidset.Subtract(own.GTIDs, primary.Executed)
	if err != nil {
		return "", err
	}
	return gtidset.Subtract(own.GTIDs, seen)
}

// recordErrant keeps what a look has found, beside that primary.
func (o *Options) recordErrant(set string, primary state.Observation) error {
	if primary.Flavor != "mariadb" || set == "" {
		return nil
	}
	own, data, all, err := o.loadErrantRecord()
	if err != nil || data == "" {
		return err
	}
	if own.GTIDs == "" {
		own.Executed, own.Replicated, own.ServerID = primary.Executed, primary.Replicated, primary.ServerID
	}
	next := own
	if next.GTIDs, err = gtidset.Union(own.GTIDs, set); err != nil || next.GTIDs == own.GTIDs {
		return err
	}
	last, err := o.LastSeenReader.LastSeen()
	if err != nil {
		return err
	}
	if newest, err := binlog.LogsOf(last.Datadir, last.Paths, "log_bin", false).Newest(); err == nil {
		next.Log = newest
	}
	if all == nil {
		all = map[string]Errant{}
	}
	for old := range all {
		if len(all) >= maxErrantRecords && old != data {
			delete(all, old)
		}
	}
	all[data] = next
	return statedir.Store(o.errantRecordPath(), all)
}

// ClearErrant is for a server whose own transactions were archived and taken back.
func (o *Options) ClearErrant() error {
	_, data, all, err := o.loadErrantRecord()
	if _, found := all[data]; err != nil || !found {
		return err
	}
	delete(all, data)
	return statedir.Store(o.errantRecordPath(), all)
}

// PrimaryAtDetection is the primary as it was when what only this node has was found: by that it is told,
// in this node's logs, from what came later. Where nothing is kept it is the present one.
func (o *Options) PrimaryAtDetection(primary state.Observation) state.Observation {
	if primary.Flavor != "mariadb" {
		return primary
	}
	if own, _, _, err := o.loadErrantRecord(); err == nil && own.GTIDs != "" { // without it the logs are found to lack them, and nothing is lost
		primary.Executed, primary.Replicated, primary.ServerID = own.Executed, own.Replicated, own.ServerID
	}
	return primary
}

// clearErrantIfOnPrimary forgets what the primary turns out to have: it was replayed there, or the primary is
// the server that wrote it, with all its data. Both servers then say that it was made at the
// same time.
func (o *Options) clearErrantIfOnPrimary(ctx context.Context, primary model.PeerState) error {
	if primary.Observation.Flavor != "mariadb" {
		return nil
	}
	own, _, _, err := o.loadErrantRecord()
	if err != nil || own.GTIDs == "" {
		return err
	}
	past, err := own.hiddenBy(primary.Observation)
	if err != nil || past != own.GTIDs { // the numbers tell of the rest
		return err
	}
	for gtid := range strings.SplitSeq(past, ",") {
		if there, err := o.hasSameTransaction(ctx, primary.Report.Node, gtid); err != nil || !there {
			return err
		}
	}
	return o.ClearErrant()
}

// hasSameTransaction says that a node's logs have the very transaction that this one's have by that name.
func (o *Options) hasSameTransaction(ctx context.Context, node, gtid string) (bool, error) {
	last, err := o.LastSeenReader.LastSeen()
	if err != nil {
		return false, err
	}
	here, err := binlog.LogsOf(last.Datadir, last.Paths, "log_bin", false).Origin(ctx, gtid)
	if err != nil || here.GTID != gtid {
		return false, err
	}
	there, err := o.Origin(ctx, node, gtid)
	return err == nil && there.GTID == here.GTID && there.At == here.At, err
}

// mergeAndRecordErrant completes what the numbers tell now by what they told before, and keeps all of it.
func (o *Options) mergeAndRecordErrant(now string, primary state.Observation) (string, error) {
	set, err := o.AddHiddenErrant(now, primary)
	if err == nil {
		err = o.recordErrant(set, primary)
	}
	return set, err
}

// refusedGTIDPattern is the transaction at which a source of MariaDB refuses to go on.
var refusedGTIDPattern = regexp.MustCompile(`GTID (\d+-\d+-\d+)`)

// checkUnrecordedErrant says that the primary refuses this node for a transaction that it lacks, though nothing
// is known here that would be this node's own: its numbers had passed that before anybody looked.
func (g *factCollector) checkUnrecordedErrant() error {
	src, primary := g.facts.Self.Source(), g.facts.Primary
	if g.facts.Self.Flavor != "mariadb" || g.facts.Errant.Problem != "" || g.facts.ErrantTransactions.GTIDs != "" || src == nil ||
		src.UUID != primary.Observation.ServerUUID || !state.FromObservation(g.facts.Self).Has(state.AheadOfSource) {
		return nil
	}
	at := refusedGTIDPattern.FindStringSubmatch(src.Receiver.Message)
	if at == nil {
		return nil
	}
	if there, err := g.checker.hasSameTransaction(g.ctx, g.role.Primary, at[1]); err != nil || there { // it has it since
		return err
	}
	return fmt.Errorf("%[1]s lacks %[2]s, which %[3]s has, and there may be more errant transactions: run `resilver rebuild` on %[3]s; they will remain in the old datadir", g.role.Primary, at[1], g.checker.Node)
}
