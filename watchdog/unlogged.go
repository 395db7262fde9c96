package watchdog

import "fmt"

// unlogged says that the primary has transactions which it can give to no replica, and which this
// node has neither executed nor received. mysqldump's own way leaves such behind: its rows are in
// no binary log, and `SET GTID_PURGED` counts them as executed. All replicas break alike at the
// next write to these tables. A copy cures each, and only an operator knows whether it should:
// the dump may have taken the place of tables that only the replicas still have.
func (in Input) unlogged() bool {
	at := PurgedAt(in.View, in.View.Self, in.Policy.Fresh)
	return !at.IsZero() && at.Unix() <= 0
}

// unloggedWords name that cause, empty where it is none, or the node's own diagnosis.
func (in Input) unloggedWords(primary string) string {
	if in.Facts == nil || in.Facts.Unlogged.Text == "" || in.State.Purged() {
		return ""
	}
	return fmt.Sprintf("%s has %s, which its binary logs do not have, as after a dump with SET GTID_PURGED was restored there: only a copy brings that, and takes over all other data of %[1]s too", primary, in.Facts.Unlogged.Text)
}
