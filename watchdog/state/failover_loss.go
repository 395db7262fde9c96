package state

import "fmt"

// DataLoss says whether a failover lost writes that clients may have seen succeed.
type DataLoss string

// The values of DataLoss.
const (
	LossNone      DataLoss = "none"
	LossPossible  DataLoss = "possible"
	LossConfirmed DataLoss = "confirmed"
)

// Missing counts the former primary's transactions that its successor did not get.
type Missing struct {
	Transactions int64 `json:"transactions"`
	// Compared is true if the former primary has returned and its GTIDs were counted.
	Compared bool `json:"compared"`
	// Exact is true if the former primary lost nothing in its crash. Otherwise Transactions is a lower bound.
	Exact bool `json:"exact"`
	// SemiSyncSkipped is true if the failover seemed lossless, but the former primary has reported since that commits
	// could succeed without a replica's acknowledgement.
	SemiSyncSkipped bool `json:"semi_sync_skipped,omitempty" api:"-"`
	// RevisedAt is when this count changed the failover's [DataLoss]; zero if it did not.
	RevisedAt Stamp `json:"revised,omitzero" api:"-"`
}

// Supersedes reports whether m should replace the count in the Raft record. Both count the transactions that a failover
// left behind on the former primary. The recorded count is only an estimate until that server has returned (Compared),
// and m always replaces an estimate. Otherwise m replaces it only to add the flag SemiSyncSkipped. The flag can be
// missing because a Raft leader before 0.6 did not store it.
func (m Missing) Supersedes(recorded Missing) bool {
	return !recorded.Compared || m.SemiSyncSkipped && !recorded.SemiSyncSkipped
}

// RevisedBy reports whether a new count of missing transactions would change the result of [Failover.DataLoss]. That
// count is made when the former primary returns.
func (f *Failover) RevisedBy(missing Missing) bool {
	revised := *f
	revised.Missing = missing
	return revised.DataLoss() != f.DataLoss()
}

// KeptAcknowledgedWrites reports whether the new primary has every write that clients saw succeed. The failover must have
// been judged lossless, and the former primary must not have reported since that commits could skip semi-sync.
func (f *Failover) KeptAcknowledgedWrites() bool { return f.Lossless && !f.Missing.SemiSyncSkipped }

// DataLoss returns whether the failover lost writes that clients may have seen succeed, as far as is known so far.
func (f *Failover) DataLoss() DataLoss {
	switch {
	case f.KeptAcknowledgedWrites():
		return LossNone
	case f.Missing.Transactions > 0, f.MissingGTIDs != "":
		return LossConfirmed
	case f.Missing.Exact:
		return LossNone
	}
	return LossPossible
}

// NeedsAck reports whether data was or may have been lost, and no operator has acknowledged that.
func (f *Failover) NeedsAck() bool { return f.DataLoss() != LossNone && f.AckedBy == "" }

// CountMissing counts the transactions that a failover left behind on the former primary. Those are the ones that the
// new primary lacked when it was promoted. The parameter former is a probe of the former primary after its return.
// crashSafe is true if that server cannot have lost transactions in a crash. ok is false if the GTID sets are unknown.
// It is also false if the server's data has changed since it failed, as after a restore.
func (s *RoleChange) CountMissing(former Observation, crashSafe bool) (missing Missing, ok bool) {
	f := s.Failover
	if f.PromotedGTIDs == "" || former.Executed == "" || former.ServerUUID != s.FromServer {
		return missing, false
	}
	for _, extra := range missingFrom(f.PromotedGTIDs, former.Executed) {
		if !belongsTo(extra.Source, s.FromServer) {
			return missing, false
		}
	}

	count := CountBeyond(former.Executed, f.PromotedGTIDs)
	hasReplicated := len(missingFrom(former.Executed, WrittenOn(f.PromotedGTIDs, s.FromServer))) == 0
	intact := crashSafe && hasReplicated && count >= f.Missing.Transactions && f.Cause != PrimaryBehind
	return Missing{Transactions: max(count, f.Missing.Transactions), Compared: true, Exact: intact}, true
}

// DataLossMessage describes whether the former primary's last transactions survived the failover.
func (f *Failover) DataLossMessage(former string) string {
	switch {
	case f.KeptAcknowledgedWrites():
		return f.losslessText(former)
	case f.Missing.SemiSyncSkipped:
		return f.missingText(former) + ". Clients may have seen them succeed, because " + former +
			" did not always wait for semi-sync (as after KILL QUERY on MariaDB, or SHUTDOWN)"
	}
	return f.missingText(former)
}

// missingText describes how many of the former primary's transactions did not reach the new primary, for a failover in
// which semi-sync did not rule out data loss.
func (f *Failover) missingText(former string) string {
	unknown := "the exact number is unknown"
	if f.Missing.Compared {
		unknown += ", because " + former + " may have lost some in its crash"
	}

	count := TransactionCount(f.Missing.Transactions)
	switch {
	case f.DataLoss() == LossNone:
		return "no data was lost" + f.Exceptions.Caveat() + ": " + former + " returned, and all its transactions had been replicated"
	case f.DataLoss() == LossPossible:
		return fmt.Sprintf("POSSIBLE DATA LOSS: the last transactions on %s may not have reached the new primary; %s", former, unknown)
	case f.Missing.Transactions == 0: // recorded by an older release
		return fmt.Sprintf("DATA LOSS: transactions committed on %s did not reach the new primary (GTIDs: at least %s)", former, f.MissingGTIDs)
	case f.Missing.Exact:
		return fmt.Sprintf("DATA LOSS: %s committed on %s did not reach the new primary", count, former)
	}
	return fmt.Sprintf("DATA LOSS: at least %s committed on %s did not reach the new primary; %s", count, former, unknown)
}

// losslessText says that the failover lost no acknowledged write, and adds the caveats that apply.
func (f *Failover) losslessText(former string) string {
	text := "no acknowledged write was lost" + f.Exceptions.Caveat()
	if f.Missing.Transactions > 0 {
		text += fmt.Sprintf(" (%s had %s still waiting for semi-sync)", former, TransactionCount(f.Missing.Transactions))
	}

	// The other nodes cannot know what was done on an unreachable host.
	nothingMissing := f.Missing.Exact && f.Missing.Transactions == 0
	if f.Cause == SidecarUnreachable && !nothingMissing {
		text += ". This assumes that nobody ran SHUTDOWN or KILL on " + former + " while it was partitioned (on MariaDB, a driver's query timeout counts)"
	}
	return text
}

// TransactionCount formats n as "1 transaction" or "n transactions".
func TransactionCount(n int64) string {
	if n == 1 {
		return "1 transaction"
	}
	return fmt.Sprintf("%d transactions", n)
}
