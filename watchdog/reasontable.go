package watchdog

// reasonRow is what a reason for which replication stands still comes to.
type reasonRow struct {
	reason string
	class  Class
	cures  []Rung // what may help, the mildest first; none: only an operator can
	way    string // what ends it where no cure does
}

// Cures that several reasons have. A restart of the threads costs nothing, so it
// comes first wherever the cause may have gone. Where single rows are at fault, the rebuild
// repairs these first, see repair_decide.go.
var (
	byOperator = []Rung(nil)
	byRestart  = []Rung{RungRestart}
	byRefetch  = []Rung{RungRestart, RungRefetch, RungRebuild}
	byFetching = []Rung{RungRestart, RungRefetch}
	byCopy     = []Rung{RungRebuild}
	byCopyLast = []Rung{RungRestart, RungRebuild}
)

const (
	startsAgain = "`START REPLICA` lets it go on"
	mendAccount = "mend the replication account at the source"
	byHand      = "mend the data by hand, then `START REPLICA`"
	refetched   = "`STOP REPLICA; START REPLICA` fetches the relay logs anew, on MySQL with RESET REPLICA in between"
)

// reasonTable has the reasons for which a thread stands still, the graver the
// later: where receiver and applier each have one, the later counts. What forbids a
// copy comes after what calls for one.
var reasonTable = []reasonRow{
	{ReasonReceiverStopped, ClassStopped, byOperator, startsAgain},
	{ReasonApplierStopped, ClassStopped, byOperator, startsAgain},
	{ReasonThreadsStopped, ClassStopped, byOperator, startsAgain},
	{ReasonApplierKilled, ClassStopped, byRestart, startsAgain},

	{ReasonConnecting, ClassTransient, byOperator, "it goes on by itself once the source answers; where that is up, its error log says why it hangs up"},
	{ReasonSourceUnreachable, ClassTransient, byRestart, "it goes on by itself once the source answers"},
	{ReasonTooManyConnections, ClassTransient, byRestart, "it goes on by itself once the source has room; raise max_connections there"},
	{ReasonRegistration, ClassTransient, byRestart, "it goes on by itself once the source answers"},
	{ReasonInterrupted, ClassTransient, byRestart, startsAgain},
	{ReasonStalled, ClassTransient, byFetching, "see what the source's error log says, and whether the network between both loses large packets"},

	{ReasonAccessDenied, ClassCredential, byRestart, mendAccount},
	{ReasonAccountLocked, ClassCredential, byRestart, mendAccount + ": ALTER USER … ACCOUNT UNLOCK"},
	{ReasonPasswordExpired, ClassCredential, byRestart, mendAccount + ": its password has expired"},
	{ReasonAuthentication, ClassCredential, byRestart, "give replication TLS or GET_SOURCE_PUBLIC_KEY=1, or the account a plugin that this server has"},
	{ReasonTLS, ClassCredential, byRestart, "mend certificates and SOURCE_SSL options of this replica"},

	{ReasonUnrecognised, ClassUnknown, byOperator, "mend it, or `resilver rebuild`; `policy.errors` says what to do with that number from now on"},

	{ReasonPurged, ClassPurged, byCopy, byHand},
	{ReasonSourceDamaged, ClassPurged, byCopy, byHand},

	{ReasonRowMissing, ClassDivergent, byCopy, byHand},
	{ReasonDuplicateKey, ClassDivergent, byCopy, byHand},
	{ReasonExtraRow, ClassDivergent, byCopy, byHand},
	{ReasonTableMissing, ClassDivergent, byCopy, byHand},
	{ReasonDatabaseMissing, ClassDivergent, byCopy, byHand},
	{ReasonObjectExists, ClassDivergent, byCopy, byHand},
	{ReasonObjectMissing, ClassDivergent, byCopy, byHand},
	{ReasonSchemaMismatch, ClassDivergent, byCopy, byHand},
	{ReasonAccountMismatch, ClassDivergent, byCopy, byHand},
	{ReasonOtherOutcome, ClassDivergent, byCopy, byHand},
	{ReasonLostEvents, ClassDivergent, byCopy, byHand},
	{ReasonErrant, ClassErrant, byCopy, byHand},

	// Locks and damaged files of its own hide what else is wrong, and go first.
	{ReasonLockWait, ClassTransient, byRestart, "end the session that holds the lock"},
	{ReasonPositionTable, ClassDivergent, byCopyLast, byHand},
	{ReasonTablespaceMissing, ClassDivergent, byCopyLast, byHand},
	{ReasonTableCorrupt, ClassDivergent, byCopyLast, byHand},
	{ReasonRelayLog, ClassRelayLog, byRefetch, refetched},
	{ReasonEventDamaged, ClassRelayLog, byRefetch, refetched},
	{ReasonNotStarted, ClassRelayLog, byRefetch, startsAgain},

	{ReasonServerLacks, ClassConfiguration, byOperator, "give this server the version, engine, plugin or character set that the source has; then `START REPLICA`"},
	{ReasonConfiguration, ClassConfiguration, byOperator, "mend the setting that it names, in the option file too, then `START REPLICA`"},
	{ReasonAhead, ClassUnknown, byOperator, "`resilver rejoin` where this node has transactions of its own; else the source lost some: see docs/errant.md"},
	{ReasonResource, ClassResource, byRestart, "free some room"},
	{ReasonOwnership, ClassConfiguration, byRestart, "give the files back to mysqld's user: `chown -R mysql: DATADIR`"},

	// What the machine tells and the server cannot: see Surroundings. The class is
	// unreachable where the server is down.
	{ReasonServerDies, ClassUnreachable, byOperator, "mend what its error log names, and start it; where it does not come up, `resilver rebuild`"},
	{ReasonOutOfMemory, ClassUnreachable, byOperator, "give the machine or the unit more memory, or mysqld less (innodb_buffer_pool_size), and start it"},
	{ReasonStartRefused, ClassUnreachable, byOperator, "it starts once what refuses it agrees: `resilver status` and the journal of its unit say more"},
	{ReasonDiskFull, ClassResource, byOperator, "remove what is not needed there, or make the file system larger: mysqld goes on by itself within a minute; where it is down, start it"},
	{ReasonDiskReadOnly, ClassResource, byOperator, "see in `dmesg` why, mend the disk, and mount it read-write; then start mysqld"},
	{ReasonDiskSilent, ClassResource, byOperator, "mend the disk, or the network to it: `dmesg` says more"},
}

// gravity is the place of a reason in reasonTable, -1 for one that is not there.
func gravity(reason string) int {
	for i, r := range reasonTable {
		if r.reason == reason {
			return i
		}
	}
	return -1
}

// rowOfReason is the reason's row; that of an unrecognised one where there is none.
func rowOfReason(reason string) reasonRow {
	if i := gravity(reason); i >= 0 {
		return reasonTable[i]
	}
	return reasonTable[gravity(ReasonUnrecognised)]
}
