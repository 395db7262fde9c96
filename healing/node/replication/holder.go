package replication

// Holder names the reason for which resilver has stopped a thread. The values are stored, and shown by `resilver status`.
type Holder string

// The holders. SemiSync and Reconnect are the [Reconciler]'s own reasons, and take no [Hold].
const (
	RoleChange Holder = "role change"
	Repoint    Holder = "source change"
	Rebuild    Holder = "rebuild" // also a rollback, a wipe and a flashback; their journal restores the threads
	Repair     Holder = "row repair"
	Scan       Holder = "scan"
	Donor      Holder = "donor backup"
	Restart    Holder = "restart"
	Remedy     Holder = "replication restart"
	Password   Holder = "password change"
	External   Holder = "change of the external source"
	SemiSync   Holder = "semi-sync change"
	Reconnect  Holder = "reconnect"
)

// changesData reports whether the job changes the server's data. Its hold is never revoked. It also removes the cause of
// an applier's error, so the applier is started despite that error.
func (h Holder) changesData() bool { return h == Rebuild || h == Repair }

// pausesApplier reports whether the job makes the node ineligible for promotion. Its hold is revoked before a failover
// begins.
func (h Holder) pausesApplier() bool { return h == Scan || h == Donor }

// canWait reports whether the job can be postponed. It changes nothing unless the [Intent] is on disk.
func (h Holder) canWait() bool { return h.pausesApplier() || h == Repoint }
