package preflight

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"strings"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// ErrantRecord is the stored record of a MariaDB node's errant GTIDs.
//
// A MariaDB GTID set holds only the highest sequence number of each server_id. Once the primary has written past an
// errant GTID under the same server_id, that GTID is hidden: no comparison finds it, and a rebuild would discard it
// silently. So the record stays in state_dir until the data is replaced, the transactions are rolled back, or the
// primary turns out to have them. MySQL needs no record, because its GTIDs name the server that assigned them.
type ErrantRecord struct {
	GTIDs string `json:"gtids"`
	Log   string `json:"log"` // the newest local binary log at the time, which reveals a later reset of the logs
	// Executed, Replicated and ServerID describe the primary at the first detection. The transactions in the local
	// logs after that position, up to GTIDs, are the errant ones.
	Executed   string `json:"executed"`
	Replicated string `json:"replicated"`
	ServerID   uint32 `json:"server_id"`
}

// maxErrantRecords limits the number of datadirs with an errant record. Old datadirs keep theirs, because a rollback
// may restore one.
const maxErrantRecords = 16

// errantRecords is the content of own.json. It is keyed by the id of the datadir.
type errantRecords map[string]ErrantRecord

func (o *Options) errantFile() *statedir.File[errantRecords] {
	return statedir.Open[errantRecords](o.StateFiles(), statedir.ErrantFile)
}

// dataMark identifies the local server's data at one moment. A comparison with the primary takes seconds, in which a
// rebuild can replace the datadir, or a rollback can reset the binary logs. Its result must not be recorded then.
type dataMark struct {
	dataID    string // empty if unknown
	newestLog string // empty if unknown
}

var errDataReplaced = errors.New("the node's data was replaced during the comparison with the primary")

// markData returns the current dataMark. Parts that cannot be read stay empty.
func (o *Options) markData() dataMark {
	lastSeen, err := o.LastSeenReader.LastSeen()
	if err != nil {
		return dataMark{}
	}

	mark := dataMark{dataID: lastSeen.DataID()}
	if newestLog, err := binlog.LogsOf(lastSeen.Datadir, lastSeen.Paths, "log_bin", false).Newest(); err == nil {
		mark.newestLog = newestLog
	}
	return mark
}

// replacedBy reports whether the data that m describes is known to be gone at the later mark.
func (m dataMark) replacedBy(later dataMark) bool {
	return m.dataID != "" && m.dataID != later.dataID || binlog.WasReset(m.newestLog, later.newestLog)
}

// loadErrantRecord returns the stored record of the current datadir's errant GTIDs, which is zero if there is none. It
// also returns that datadir's id. It deletes the record if an operator has reset the binary logs since it was written.
func (o *Options) loadErrantRecord() (record ErrantRecord, dataID string, err error) {
	file := o.errantFile()
	lastSeen, err := o.LastSeenReader.LastSeen()
	if err := cmp.Or(err, file.Err()); err != nil {
		return ErrantRecord{}, "", fmt.Errorf("read the record of errant transactions: %w", err)
	}

	dataID = lastSeen.DataID()
	record, found := file.Get()[dataID]
	newestLog, err := binlog.LogsOf(lastSeen.Datadir, lastSeen.Paths, "log_bin", false).Newest()
	if found && err == nil && binlog.WasReset(record.Log, newestLog) {
		return ErrantRecord{}, dataID, o.deleteErrantRecord(dataID)
	}
	return record, dataID, nil
}

func (o *Options) deleteErrantRecord(dataID string) error {
	return o.errantFile().Commit(statedir.NoTimeout, func(records *errantRecords) { delete(*records, dataID) })
}

// AddHiddenErrant returns the errant GTIDs that a comparison has just found (visible), together with earlier ones that
// a comparison can no longer find. On MariaDB that happens once the primary's sequence numbers have passed an errant
// GTID, so such GTIDs are taken from the stored [ErrantRecord]. On MySQL it returns visible unchanged.
func (o *Options) AddHiddenErrant(visible string, primary state.Observation) (string, error) {
	if primary.Flavor != "mariadb" {
		return visible, nil
	}
	record, _, err := o.loadErrantRecord()
	if err != nil || record.GTIDs == "" {
		return visible, err
	}

	hidden, err := record.hiddenBy(primary)
	if err != nil || hidden == "" {
		return visible, err
	}
	return gtidset.Union(visible, hidden)
}

// hiddenBy returns the errant GTIDs in e that a comparison with primary no longer finds, because the primary's MariaDB
// sequence numbers have reached them.
func (e ErrantRecord) hiddenBy(primary state.Observation) (string, error) {
	visible, err := gtidset.Subtract(e.GTIDs, primary.Executed)
	if err != nil {
		return "", err
	}
	return gtidset.Subtract(e.GTIDs, visible)
}

// recordErrant adds errantGTIDs to the current datadir's [ErrantRecord] in resilver's state directory. A new record
// also stores the primary's GTID position. observed is the data in which the GTIDs were found. It does nothing on MySQL,
// which needs no such record.
func (o *Options) recordErrant(errantGTIDs string, observed dataMark, primary state.Observation) error {
	if primary.Flavor != "mariadb" || errantGTIDs == "" {
		return nil
	}
	record, dataID, err := o.loadErrantRecord()
	if err != nil || dataID == "" {
		return err
	}

	current := o.markData()
	if observed.replacedBy(current) || current.dataID != dataID {
		return errDataReplaced
	}

	if record.GTIDs == "" {
		record.Executed = primary.Executed
		record.Replicated = primary.Replicated
		record.ServerID = primary.ServerID
	}
	merged, err := gtidset.Union(record.GTIDs, errantGTIDs)
	if err != nil {
		return err
	}
	if merged == record.GTIDs {
		return o.errantFile().Flush(statedir.NoTimeout) // an earlier write may have failed
	}
	record.GTIDs = merged
	record.Log = cmp.Or(current.newestLog, record.Log)

	return o.errantFile().Commit(statedir.NoTimeout, func(records *errantRecords) {
		if *records == nil {
			*records = errantRecords{}
		}
		maps.DeleteFunc(*records, func(id string, _ ErrantRecord) bool { return len(*records) >= maxErrantRecords && id != dataID })
		(*records)[dataID] = record
	})
}

// ClearErrant deletes the stored record of the current datadir's errant GTIDs, for example after the transactions have
// been archived and rolled back.
func (o *Options) ClearErrant() error {
	record, dataID, err := o.loadErrantRecord()
	if err != nil {
		return err
	}
	if record == (ErrantRecord{}) {
		return o.errantFile().Flush(statedir.NoTimeout) // an earlier write may have failed
	}
	return o.deleteErrantRecord(dataID)
}

// PrimaryAtDetection returns primary with the GTID position that it had when this node's errant GTIDs were first
// detected. That position identifies the errant transactions in the local logs. It comes from the stored
// [ErrantRecord], which only MariaDB nodes have. If there is none, primary is returned unchanged.
func (o *Options) PrimaryAtDetection(primary state.Observation) state.Observation {
	if primary.Flavor != "mariadb" {
		return primary
	}

	// An unreadable record loses no data: the search of the logs then fails to find the transactions.
	record, _, err := o.loadErrantRecord()
	if err == nil && record.GTIDs != "" {
		primary.Executed = record.Executed
		primary.Replicated = record.Replicated
		primary.ServerID = record.ServerID
	}
	return primary
}

// clearErrantIfOnPrimary deletes the stored record of this MariaDB node's errant GTIDs if the primary now has all those
// transactions. They may have been replayed there. Or the server that wrote them may have become the primary with all
// of its data.
func (o *Options) clearErrantIfOnPrimary(ctx context.Context, primary model.PeerState) error {
	if primary.Observation.Flavor != "mariadb" {
		return nil
	}
	record, _, err := o.loadErrantRecord()
	if err != nil || record.GTIDs == "" {
		return err
	}

	hidden, err := record.hiddenBy(primary.Observation)
	if err != nil || hidden != record.GTIDs { // the primary's GTID position shows that it lacks some of them
		return err
	}
	for gtid := range strings.SplitSeq(hidden, ",") {
		onPrimary, err := o.hasSameTransaction(ctx, primary.Report.Node, gtid)
		if err != nil || !onPrimary {
			return err
		}
	}
	return o.ClearErrant()
}

// hasSameTransaction reports whether a GTID names the same transaction in another node's binary logs as in the local
// ones. It compares the times at which they were written.
func (o *Options) hasSameTransaction(ctx context.Context, node, gtid string) (bool, error) {
	lastSeen, err := o.LastSeenReader.LastSeen()
	if err != nil {
		return false, err
	}
	local, err := binlog.LogsOf(lastSeen.Datadir, lastSeen.Paths, "log_bin", false).Through(o.Server).Origin(ctx, gtid)
	if err != nil || local.GTID != gtid {
		return false, err
	}

	remote, err := o.FetchOrigin(ctx, node, gtid)
	if err != nil {
		return false, err
	}
	return remote.GTID == local.GTID && remote.At == local.At, nil
}

// mergeAndRecordErrant returns all of this node's errant GTIDs, given those that a comparison with the primary has just
// found (visible). On MariaDB, a comparison misses an errant GTID once the primary's sequence numbers have passed it.
// So on MariaDB it adds such GTIDs from the stored [ErrantRecord], and stores the result there.
func (c *factCollector) mergeAndRecordErrant(visible string) (string, error) {
	primary := c.facts.Primary.Observation
	set, err := c.checker.AddHiddenErrant(visible, primary)
	if err != nil {
		return set, err
	}
	return set, c.checker.recordErrant(set, c.observed, primary)
}

// refusedGTIDPattern extracts the GTID from the error with which a MariaDB source refuses a replica.
var refusedGTIDPattern = regexp.MustCompile(`GTID (\d+-\d+-\d+)`)

// checkUnrecordedErrant returns an error if this MariaDB replica has an errant transaction that resilver has not
// detected. The sign is that the primary refuses the replica's connection, and names a GTID that the primary lacks.
// Comparing GTID sets misses such a transaction if the primary's sequence numbers had already passed it at the first
// comparison.
func (c *factCollector) checkUnrecordedErrant() error {
	hasKnownErrant := c.facts.Errant.Problem != "" || c.facts.ErrantTransactions.GTIDs != ""
	if c.facts.Self.Flavor != "mariadb" || hasKnownErrant {
		return nil
	}

	source := c.facts.Self.Source()
	refusedByPrimary := source != nil && source.UUID == c.facts.Primary.Observation.ServerUUID &&
		state.FromObservation(c.facts.Self).Has(state.AheadOfSource)
	if !refusedByPrimary {
		return nil
	}
	match := refusedGTIDPattern.FindStringSubmatch(source.Receiver.Message)
	if match == nil {
		return nil
	}

	// The primary may have received the transaction since it refused.
	gtid := match[1]
	onPrimary, err := c.checker.hasSameTransaction(c.ctx, c.role.Primary, gtid)
	if err != nil || onPrimary {
		return err
	}
	return fmt.Errorf("%[1]s lacks %[2]s, which %[3]s has, and there may be more errant transactions: run `resilver rebuild` on %[3]s; they will remain in the old datadir",
		c.role.Primary, gtid, c.checker.Node)
}
